"""A real etcd before 3.5.6 denies watches in ways that must not harm the client's other watches."""

from __future__ import annotations

import pytest

from kvcluster import READ, connect
from kvcluster.errors import PermissionDeniedError
from tests.helpers.processes import run_etcd
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.integration


@pytest.fixture
async def clients(tmp_path):
    """The user root, and alice, who may read apps/."""
    with run_etcd(tmp_path, "--bcrypt-cost", "4") as url:
        async with connect(url, timeout_s=WAIT_S) as admin:
            await admin.user_add("root", "secret")
            await admin.user_grant_role("root", "root")
            await admin.user_add("alice", "secret")
            await admin.role_add("apps")
            await admin.role_grant("apps", READ, b"apps/", b"apps0")
            await admin.user_grant_role("alice", "apps")
            await admin.auth_enable()
        async with (
            connect(url, user="root", password="secret", timeout_s=WAIT_S) as root,
            connect(url, user="alice", password="secret", timeout_s=WAIT_S) as alice,
        ):
            yield root, alice


async def test_a_denied_watch_does_not_silence_a_mirror(clients):
    root, alice = clients
    async with alice.mirror(b"apps/") as mirror:
        with pytest.raises(PermissionDeniedError):
            await alice.watch(b"other")
        await root.put(b"apps/a", b"1")
        await mirror.wait(len, timeout_s=WAIT_S)
        assert mirror == {b"apps/a": b"1"}


async def test_a_watch_gets_a_new_token_in_place_of_an_invalid_one(clients):
    root, alice = clients
    async with alice.watch(b"apps/first"):  # its stream keeps the first token
        await root.user_change_password("alice", "secret")  # it ends her tokens, as a restart of etcd does
        await alice.get(b"apps/a")
        await root.user_change_password("alice", "secret")

        async with alice.watch(b"apps/a") as watcher:
            await root.put(b"apps/a", b"1")
            assert [event.kv.value for event in (await anext(watcher)).events] == [b"1"]
