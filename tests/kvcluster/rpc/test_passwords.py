"""bcrypt password checks must neither delay other clients nor reveal which users exist."""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Any

import bcrypt
import pytest

from kvcluster import pb
from kvcluster.rpc import AuthOptions, passwords

from .conftest import Bench, FakeCall

FAILED = (3, "etcdserver: authentication failed, invalid user ID or password")
COST = 4


class Threads:
    """An Offload that does the work at once, or after `is_held` is set, when `finish_one` is called."""

    def __init__(self) -> None:
        self.given: list[tuple[Callable[[], Any], Callable[[Callable[[], Any]], object]]] = []
        self.is_held = False

    def offload(self, work: Callable[[], Any], then: Callable[[Callable[[], Any]], object]) -> None:
        self.given.append((work, then))
        if not self.is_held:
            self.finish_one()

    def finish_one(self) -> None:
        work, then = self.given.pop(0)
        then(work)


@pytest.fixture
def threads() -> Threads:
    return Threads()


@pytest.fixture
def guarded(threads: Threads) -> Bench:
    """A member with authentication, and the user root with the password r."""
    bench = Bench(auth=AuthOptions(bcrypt_cost=COST), offload=threads.offload)
    bench.call("Auth/UserAdd", pb.AuthUserAddRequest(name="root", password="r"))
    bench.call("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
    bench.call("Auth/AuthEnable", pb.AuthEnableRequest())
    return bench


@pytest.fixture
def held_threads(guarded: Bench, threads: Threads) -> Threads:
    """Passwords are checked only when the test calls `finish_one`."""
    threads.is_held = True
    return threads


def begin(bench: Bench, client: str, password: str) -> FakeCall:
    """Starts to log in as root."""
    call = FakeCall()
    call.peer = client
    handler = bench.services.methods[b"/etcdserverpb.Auth/Authenticate"].handler
    handler(call, pb.AuthenticateRequest(name="root", password=password).SerializeToString())
    return call


def begin_and_finish(bench: Bench, client: str) -> tuple[int, str] | None:
    """Logs in as root. Returns the status of the call."""
    call = begin(bench, client, "r")
    bench.turn()
    return call.status


def test_cancelled_logins_are_not_checked(guarded: Bench, held_threads: Threads) -> None:
    abandoned = [begin(guarded, "attacker", "w") for _ in range(300)]
    guarded.turn()
    for call in abandoned:
        call.cancel()
    honest = begin(guarded, "root", "r")
    guarded.turn()
    checks = 0
    while held_threads.given:
        held_threads.finish_one()
        guarded.turn()
        checks += 1
    assert honest.status == (0, "") and checks <= passwords.MAX_CONCURRENT + 1


def test_logins_of_clients_alternate(guarded: Bench, held_threads: Threads) -> None:
    many = [begin(guarded, "attacker", "w") for _ in range(300)]
    guarded.turn()
    honest = begin(guarded, "root", "r")
    guarded.turn()
    for _ in range(passwords.MAX_CONCURRENT + 2):
        held_threads.finish_one()
        guarded.turn()
    assert honest.status == (0, "")
    assert sum(call.status is not None for call in many) <= passwords.MAX_CONCURRENT + 1


@pytest.mark.logs_errors("the task 'queued request' failed")
def test_exception_of_a_password_check_fails_only_that_call(guarded: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(password: bytes, text: bytes) -> bool:
        raise MemoryError

    with monkeypatch.context() as patches:
        patches.setattr(bcrypt, "checkpw", fail)
        for number in range(passwords.MAX_CONCURRENT):
            assert begin_and_finish(guarded, f"client {number}") == (13, "internal error: MemoryError")
    assert begin_and_finish(guarded, "another client") == (0, "")


def test_login_of_an_unknown_user_takes_the_same_work(guarded: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the response time would reveal which users exist."""
    costs = []
    check = bcrypt.checkpw
    monkeypatch.setattr(bcrypt, "checkpw", lambda password, text: costs.append(text[:7]) or check(password, text))
    for name, password in (("root", "wrong"), ("nobody", "wrong"), ("", "")):
        assert guarded.call("Auth/Authenticate", pb.AuthenticateRequest(name=name, password=password)) == FAILED
    assert costs == [b"$2b$%02d$" % COST] * 3


def test_new_passwords_over_72_bytes_are_rejected() -> None:
    """bcrypt ignores all further bytes."""
    bench = Bench(auth=AuthOptions(bcrypt_cost=COST))
    for name, request in (("UserAdd", pb.AuthUserAddRequest), ("UserChangePassword", pb.AuthUserChangePasswordRequest)):
        error = bench.call(f"Auth/{name}", request(name="root", password="é" * 36 + "x"))
        assert error == (3, "etcdserver: the password is longer than 72 bytes")
        assert not isinstance(bench.call(f"Auth/{name}", request(name="root", password="é" * 36)), tuple)


def test_longer_passwords_from_the_data_of_an_etcd_still_work() -> None:
    hashed = passwords.hash_password("x" * 72, COST).encode()
    assert passwords.check_password("x" * 80, hashed) and not passwords.check_password("x" * 71, hashed)


@pytest.mark.parametrize("damaged", [b"", b"plain", b"$2b$04$short", b"$2b$99$" + b"." * 53])
def test_no_password_matches_a_damaged_hash(damaged: bytes):
    assert not passwords.check_password("secret", base64.b64encode(damaged))
