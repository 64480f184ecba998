"""Users, roles, permissions and tokens of the auth store; key ranges, compared with a model that tests every key."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster import errors
from kvcluster.auth import ANONYMOUS, READ, READWRITE, ROOT, SYSTEM, WRITE, AuthInfo, AuthStore, KeyPermission
from kvcluster.auth.ranges import KeyRanges


@pytest.fixture
def auth() -> AuthStore:
    """An enabled store with root, and with alice, who may read and write [a, b), read x, and write y and all later keys."""
    store = AuthStore()
    store.add_user(ROOT, b"hash")
    store.grant_role(ROOT, ROOT)
    store.add_user("alice", b"hash of alice")
    store.add_role("writer")
    store.grant_permission("writer", KeyPermission(READWRITE, b"a", b"b"))
    store.grant_permission("writer", KeyPermission(READ, b"x", b""))
    store.grant_permission("writer", KeyPermission(WRITE, b"y", b"\0"))
    store.grant_role("alice", "writer")
    store.enable()
    return store


def identity_of_alice(auth: AuthStore) -> AuthInfo:
    return AuthInfo("alice", auth.revision)


def test_everything_is_allowed_while_auth_is_disabled() -> None:
    store = AuthStore()
    store.check_put(ANONYMOUS, b"a")
    store.check_admin(ANONYMOUS)
    with pytest.raises(errors.AuthNotEnabledError):
        store.password_hash("root")


def test_enabling_requires_the_user_root_with_the_role_root() -> None:
    store = AuthStore()
    with pytest.raises(errors.RootUserNotExistError):
        store.enable()
    store.add_user(ROOT, b"hash")
    with pytest.raises(errors.RootRoleNotExistError):
        store.enable()
    store.grant_role(ROOT, ROOT)  # works although the role does not exist
    calls: list[int] = []
    store.on_enabled.append(lambda: calls.append(1))
    before = store.revision
    store.enable()
    store.enable()
    assert (store.is_enabled, store.revision, calls) == (True, before, [1])


@pytest.mark.parametrize(
    ("who", "error"),
    [
        (ANONYMOUS, errors.UserEmptyError),
        (AuthInfo("alice", 1), errors.AuthOldRevisionError),
        (AuthInfo("gone", 1 << 60), errors.PermissionDeniedError),
        (SYSTEM, None),
    ],
)
def test_identities_that_are_rejected_or_allowed(auth: AuthStore, who: AuthInfo, error: type[Exception] | None) -> None:
    if error is None:
        auth.check_put(who, b"q", b"\0")
    else:
        with pytest.raises(error):
            auth.check_put(who, b"q")


@pytest.mark.parametrize(
    ("check", "key", "end", "is_allowed"),
    [
        ("check_range", b"a", b"", True),
        ("check_range", b"a", b"b", True),
        ("check_range", b"a", b"c", False),
        ("check_range", b"a", b"\0", False),
        ("check_range", b"b", b"", False),
        ("check_range", b"x", b"", True),
        ("check_put", b"x", b"", False),
        ("check_put", b"y", b"\0", True),
        ("check_put", b"zz", b"\0", True),
        ("check_range", b"y", b"", False),
    ],
)
def test_permissions_of_a_role(auth: AuthStore, check: str, key: bytes, end: bytes, is_allowed: bool) -> None:
    if is_allowed:
        getattr(auth, check)(identity_of_alice(auth), key, end)
    else:
        with pytest.raises(errors.PermissionDeniedError):
            getattr(auth, check)(identity_of_alice(auth), key, end)


def test_changed_permissions_apply_at_once(auth: AuthStore) -> None:
    auth.check_range(identity_of_alice(auth), b"a")
    auth.revoke_permission("writer", b"a", b"b")
    with pytest.raises(errors.PermissionDeniedError):
        auth.check_range(identity_of_alice(auth), b"a")
    auth.grant_permission("writer", KeyPermission(READ, b"a", b""))
    auth.check_range(identity_of_alice(auth), b"a")
    auth.delete_role("writer")
    assert auth.user("alice").roles == []
    with pytest.raises(errors.PermissionDeniedError):
        auth.check_range(identity_of_alice(auth), b"a")


def test_a_range_may_be_covered_by_several_roles(auth: AuthStore) -> None:
    auth.add_role("more")
    auth.grant_permission("more", KeyPermission(READ, b"b", b"c"))
    auth.grant_role("alice", "more")
    auth.check_range(identity_of_alice(auth), b"a", b"c")


REJECTED_CALLS: list[tuple[str, tuple[Any, ...], type[Exception]]] = [
    ("add_user", ("", b""), errors.UserEmptyError),
    ("add_user", ("alice", b""), errors.UserAlreadyExistsError),
    ("delete_user", ("nobody",), errors.UserNotFoundError),
    ("delete_user", (ROOT,), errors.InvalidAuthManagementError),
    ("change_password", ("nobody", b""), errors.UserNotFoundError),
    ("grant_role", ("nobody", "writer"), errors.UserNotFoundError),
    ("grant_role", ("alice", "nothing"), errors.RoleNotFoundError),
    ("revoke_role", ("alice", "nothing"), errors.RoleNotGrantedError),
    ("revoke_role", (ROOT, ROOT), errors.InvalidAuthManagementError),
    ("add_role", ("",), errors.RoleEmptyError),
    ("add_role", ("writer",), errors.RoleAlreadyExistsError),
    ("delete_role", ("nothing",), errors.RoleNotFoundError),
    ("delete_role", (ROOT,), errors.InvalidAuthManagementError),
    ("grant_permission", ("nothing", KeyPermission(READ, b"a", b"")), errors.RoleNotFoundError),
    ("revoke_permission", ("nothing", b"a", b""), errors.RoleNotFoundError),
    ("revoke_permission", ("writer", b"q", b""), errors.PermissionNotGrantedError),
    ("permissions", ("nothing",), errors.RoleNotFoundError),
    ("add_token", ("nobody", "t"), errors.AuthFailedError),
]


@pytest.mark.parametrize(("method", "arguments", "error"), REJECTED_CALLS)
def test_a_rejected_call_changes_nothing(
    auth: AuthStore, method: str, arguments: tuple[Any, ...], error: type[Exception]
) -> None:
    before = auth.to_json()
    with pytest.raises(error):
        getattr(auth, method)(*arguments)
    assert auth.to_json() == before


def test_granting_a_role_again_keeps_the_revision(auth: AuthStore) -> None:
    before = auth.revision
    auth.grant_role("alice", "writer")
    assert auth.revision == before


def test_a_no_password_user_never_gets_a_password(auth: AuthStore) -> None:
    auth.add_user("cert", b"ignored", no_password=True)
    auth.change_password("cert", b"ignored too")
    with pytest.raises(errors.NoPasswordUserError):
        auth.password_hash("cert")


def test_tokens_are_invalidated_when_the_password_user_or_auth_is_removed(auth: AuthStore) -> None:
    for token in ("t1", "t2"):
        auth.add_token("alice", token)
    auth.add_token(ROOT, "r")
    auth.change_password("alice", b"new")
    assert auth.tokens == {"r": ROOT}
    auth.add_token("alice", "t3")
    auth.delete_user("alice")
    assert auth.tokens == {"r": ROOT}
    auth.disable()
    assert auth.tokens == {}


def test_a_snapshot_contains_everything_except_tokens(auth: AuthStore) -> None:
    auth.add_token("alice", "t")
    copy = AuthStore()
    calls: list[int] = []
    copy.on_enabled.append(lambda: calls.append(1))
    copy.load_json(auth.to_json())
    assert (copy.to_json(), copy.tokens, calls) == (auth.to_json(), {}, [1])
    copy.check_range(identity_of_alice(copy), b"a", b"b")


def test_request_of_an_administrator_from_before_a_new_password_is_rejected(auth: AuthStore) -> None:
    """A disconnected member may have accepted the old password, and forward the request when it reconnects."""
    late = AuthInfo(ROOT, auth.revision)
    auth.add_role("other")
    auth.check_admin(late)
    auth.change_password(ROOT, b"new")
    copy = AuthStore()
    copy.load_json(auth.to_json())
    for store in (auth, copy):
        with pytest.raises(errors.AuthOldRevisionError):
            store.check_admin(late)
        store.check_admin(AuthInfo(ROOT, auth.revision))


def test_tokens_are_invalidated_if_a_snapshot_has_newer_users(auth: AuthStore) -> None:
    """A follower that was far behind gets a snapshot, and never applies the entry that changed the password."""
    auth.add_token("alice", "stolen")
    newer = AuthStore()
    newer.load_json(auth.to_json())
    auth.load_json(newer.to_json())
    assert auth.tokens == {"stolen": "alice"}  # nothing has changed
    newer.change_password("alice", b"new")
    auth.load_json(newer.to_json())
    assert auth.tokens == {}


@pytest.mark.parametrize("value", [{}, {"enabled": True, "revision": "x", "users": [], "roles": []}, {"users": 3}])
def test_an_invalid_snapshot_changes_nothing(auth: AuthStore, value: dict[str, Any]) -> None:
    before = auth.to_json()
    with pytest.raises((ValueError, KeyError, TypeError)):
        auth.load_json(value)
    assert auth.to_json() == before


KEYS = [bytes([first]) + rest for first in b"abcd" for rest in (b"", b"\0", b"m")]
some_key = st.sampled_from(KEYS)
some_end = st.one_of(st.just(b""), st.just(b"\0"), some_key)


def keys_in(key: bytes, end: bytes) -> list[bytes]:
    if not end:
        return [key]
    return [each for each in KEYS if each >= key and (end == b"\0" or each < end)]


@given(st.lists(st.tuples(some_key, some_end), max_size=5), some_key, some_end)
def test_key_ranges_agree_with_a_model(ranges: list[tuple[bytes, bytes]], key: bytes, end: bytes) -> None:
    """A single key is covered exactly if some range contains it. If a range is covered, all its keys are in some range."""
    covers = KeyRanges(ranges).contains_range(key, end)
    allowed = {each for each in KEYS if any(each in keys_in(*each_range) for each_range in ranges)}
    if covers:
        assert set(keys_in(key, end)) <= allowed
    if not end:
        assert covers == (key in allowed)
