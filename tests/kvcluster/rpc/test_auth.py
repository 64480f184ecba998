"""Authentication by token, password and certificate, and the authorization of calls.

tests/kvcluster/differential compares the Auth service with a real etcd.
"""

from __future__ import annotations

import datetime
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from kvcluster import pb
from kvcluster.auth import AuthInfo
from kvcluster.errors import AuthOldRevisionError, ConfigError, PermissionDeniedError
from kvcluster.member import Applied, Member, ops
from kvcluster.rpc import AuthOptions
from kvcluster.wire import HIGH_WATER_BYTES

from .conftest import Bench, FakeCall

UNKNOWN, INVALID, PRECONDITION, DENIED, UNAUTHENTICATED = 2, 3, 9, 7, 16
EMPTY = (INVALID, "etcdserver: user name is empty")
BAD_TOKEN = (UNAUTHENTICATED, "etcdserver: invalid auth token")
NOT_ALLOWED = (DENIED, "etcdserver: permission denied")
FAILED = (INVALID, "etcdserver: authentication failed, invalid user ID or password")


def enable_auth(bench: Bench) -> None:
    """Adds root, and alice, who may read and write [a, b) and write [w, x). Passwords: "r" and "a"."""
    for request in (
        ("UserAdd", pb.AuthUserAddRequest(name="root", password="r")),
        ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")),
        ("UserAdd", pb.AuthUserAddRequest(name="alice", password="a")),
        ("RoleAdd", pb.AuthRoleAddRequest(name="some")),
        ("RoleGrantPermission", grant("some", b"a", b"b", pb.Permission.READWRITE)),
        ("RoleGrantPermission", grant("some", b"w", b"x", pb.Permission.WRITE)),
        ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="alice", role="some")),
        ("AuthEnable", pb.AuthEnableRequest()),
    ):
        response = call(bench, *request)
        assert not isinstance(response, tuple), response


def grant(role: str, key: bytes, end: bytes, type: int) -> pb.AuthRoleGrantPermissionRequest:
    return pb.AuthRoleGrantPermissionRequest(name=role, perm=pb.Permission(permType=type, key=key, range_end=end))


def call(bench: Bench, name: str, request: Any, token: str | None = None) -> Any:
    """Returns the response, or the error's (code, message). `name` is "Service/Method", or a method of Auth."""
    path = name if "/" in name else f"Auth/{name}"
    return bench.call(path, request, None if token is None else {"token": token})


def log_in(bench: Bench, name: str, password: str) -> str:
    """Returns a token."""
    response = call(bench, "Authenticate", pb.AuthenticateRequest(name=name, password=password))
    assert not isinstance(response, tuple), response
    return str(response.token)


@pytest.fixture
def bench() -> Bench:
    """A member with the users root and alice, see enable_auth."""
    bench = Bench(auth=AuthOptions(bcrypt_cost=4))
    enable_auth(bench)
    return bench


def test_login_returns_a_token(bench: Bench) -> None:
    token = log_in(bench, "alice", "a")
    assert call(bench, "KV/Put", pb.PutRequest(key=b"a1", value=b"v"), token).header.revision == 2
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a1"), token).count == 1


@pytest.mark.parametrize(("name", "password"), [("alice", "b"), ("nobody", "a"), ("", ""), ("alice", "")])
def test_login_with_a_wrong_name_or_password_fails(bench: Bench, name: str, password: str) -> None:
    assert call(bench, "Authenticate", pb.AuthenticateRequest(name=name, password=password)) == FAILED


def test_passwords_do_not_enter_the_log(bench: Bench) -> None:
    call(bench, "UserAdd", pb.AuthUserAddRequest(name="bob", password="secret-bob"), log_in(bench, "root", "r"))
    log_in(bench, "bob", "secret-bob")
    entries = bench.storage.entries(bench.storage.first_index(), bench.storage.last_index() + 1, 1 << 30)
    assert len(entries) > 10
    assert all(b"secret-bob" not in entry.data for entry in entries)


ALLOWED_FOR_ALICE: list[tuple[str, Any]] = [
    ("KV/Range", pb.RangeRequest(key=b"a")),
    ("KV/Range", pb.RangeRequest(key=b"a", range_end=b"b", serializable=True)),
    ("KV/Put", pb.PutRequest(key=b"a1")),
    ("KV/Put", pb.PutRequest(key=b"w1")),
    ("KV/DeleteRange", pb.DeleteRangeRequest(key=b"a", range_end=b"b", prev_kv=True)),
    ("KV/Txn", pb.TxnRequest(compare=[pb.Compare(key=b"a")], success=[pb.RequestOp(request_put=pb.PutRequest(key=b"w"))])),
    ("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=60)),
    ("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True)),
    ("Lease/LeaseLeases", pb.LeaseLeasesRequest()),
    ("Cluster/MemberList", pb.MemberListRequest()),
    ("Maintenance/Status", pb.StatusRequest()),
    ("Maintenance/Alarm", pb.AlarmRequest()),
    ("Auth/UserGet", pb.AuthUserGetRequest(name="alice")),
    ("Auth/RoleGet", pb.AuthRoleGetRequest(role="some")),
]  # fmt: skip
FORBIDDEN_FOR_ALICE: list[tuple[str, Any]] = [
    ("KV/Range", pb.RangeRequest(key=b"a", range_end=b"c")),
    ("KV/Range", pb.RangeRequest(key=b"w")),
    ("KV/Put", pb.PutRequest(key=b"w1", prev_kv=True)),
    ("KV/Put", pb.PutRequest(key=b"q")),
    ("KV/DeleteRange", pb.DeleteRangeRequest(key=b"w", range_end=b"x", prev_kv=True)),
    ("KV/Txn", pb.TxnRequest(compare=[pb.Compare(key=b"w")])),
    ("KV/Txn", pb.TxnRequest(failure=[pb.RequestOp(request_put=pb.PutRequest(key=b"q"))])),
    ("KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_txn=pb.TxnRequest(
        failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"q"))]))])),
    ("KV/Compact", pb.CompactionRequest(revision=1)),
    ("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=["http://x:1"])),
    ("Maintenance/Alarm", pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, alarm=1, memberID=1)),
    ("Maintenance/Defragment", pb.DefragmentRequest()),
    ("Maintenance/Hash", pb.HashRequest()),
    ("Maintenance/HashKV", pb.HashKVRequest()),
    ("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=2)),
    ("Maintenance/Downgrade", pb.DowngradeRequest(version="3.4")),
    ("Auth/AuthDisable", pb.AuthDisableRequest()),
    ("Auth/UserAdd", pb.AuthUserAddRequest(name="eve", password="e")),
    ("Auth/UserDelete", pb.AuthUserDeleteRequest(name="root")),
    ("Auth/UserChangePassword", pb.AuthUserChangePasswordRequest(name="root", password="x")),
    ("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="alice", role="root")),
    ("Auth/UserGet", pb.AuthUserGetRequest(name="root")),
    ("Auth/UserList", pb.AuthUserListRequest()),
    ("Auth/RoleAdd", pb.AuthRoleAddRequest(name="x")),
    ("Auth/RoleGet", pb.AuthRoleGetRequest(role="other")),
    ("Auth/RoleList", pb.AuthRoleListRequest()),
]  # fmt: skip


@pytest.mark.parametrize(("name", "request_"), ALLOWED_FOR_ALICE)
def test_permitted_call_needs_a_valid_token(bench: Bench, name: str, request_: Any) -> None:
    assert not isinstance(call(bench, name, request_, log_in(bench, "alice", "a")), tuple)
    assert call(bench, name, request_) == EMPTY
    assert call(bench, name, request_, "abcdefghijklmnop.1") == BAD_TOKEN


@pytest.mark.parametrize(("name", "request_"), FORBIDDEN_FOR_ALICE)
def test_forbidden_call_is_denied(bench: Bench, name: str, request_: Any) -> None:
    assert call(bench, name, request_, log_in(bench, "alice", "a")) == NOT_ALLOWED
    assert call(bench, name, request_) == EMPTY


def test_the_status_needs_no_login_but_rejects_an_invalid_token(bench: Bench) -> None:
    assert call(bench, "Auth/AuthStatus", pb.AuthStatusRequest()).enabled
    assert call(bench, "Auth/AuthStatus", pb.AuthStatusRequest(), "abcdefghijklmnop.1") == BAD_TOKEN


def test_lease_with_a_forbidden_key_cannot_be_revoked_renewed_or_used(bench: Bench) -> None:
    root, alice = log_in(bench, "root", "r"), log_in(bench, "alice", "a")
    call(bench, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=60), root)
    call(bench, "KV/Put", pb.PutRequest(key=b"q", lease=7), root)
    assert call(bench, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=7), alice) == NOT_ALLOWED
    assert call(bench, "KV/Put", pb.PutRequest(key=b"a", lease=7), alice) == NOT_ALLOWED
    assert call(bench, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True), alice) == NOT_ALLOWED
    assert call(bench, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7), alice).TTL == 59
    stream = bench.keep_alive({"token": alice})
    stream.send(pb.LeaseKeepAliveRequest(ID=7))
    assert stream.call.status == NOT_ALLOWED


def test_leases_expire_with_authentication_enabled(bench: Bench) -> None:
    root = log_in(bench, "root", "r")
    call(bench, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=2), root)
    call(bench, "KV/Put", pb.PutRequest(key=b"q", lease=7), root)
    bench.tick(30)
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"q"), root).count == 0


@pytest.mark.parametrize(
    ("metadata", "key", "reason"),
    [
        ({}, b"a", "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"),
        ({"token": "bad"}, b"a", "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"),
        ("alice", b"w", "rpc error: code = PermissionDenied desc = etcdserver: permission denied"),
        ("alice", b"a", ""),
    ],
)
def test_watch_without_permission_is_cancelled_at_once(bench: Bench, metadata: Any, key: bytes, reason: str) -> None:
    if metadata == "alice":
        metadata = {"authorization": "Bearer " + log_in(bench, "alice", "a")}
    stream = bench.watch(metadata)
    (response,) = stream.create(key)
    assert (response.created, response.canceled, response.cancel_reason) == (True, bool(reason), reason)
    assert response.watch_id == (-1 if reason else 0)
    assert stream.call.is_active


def test_unused_token_expires() -> None:
    bench = Bench(auth=AuthOptions(bcrypt_cost=4, token_ttl_s=10))
    enable_auth(bench)
    used, unused = log_in(bench, "alice", "a"), log_in(bench, "alice", "a")
    for _ in range(30):
        assert not isinstance(call(bench, "KV/Range", pb.RangeRequest(key=b"a"), used), tuple)
        bench.tick(10)
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a"), unused) == BAD_TOKEN
    assert list(bench.member.auth.tokens.values()) == ["alice"]


def test_restarted_member_does_not_accept_the_tokens_in_its_log(bench: Bench) -> None:
    """They may have expired long ago."""
    log_in(bench, "alice", "a")
    bench.member = Member(bench.member.config, bench.storage)
    bench.turn()
    assert bench.member.auth.is_enabled and bench.member.auth.tokens == {}


def test_token_with_thousands_of_digits_is_invalid(bench: Bench) -> None:
    """Tokens are checked in the member's turn, and an exception there would stop the member."""
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a"), "letters." + "9" * 5000) == BAD_TOKEN


def test_call_that_is_cancelled_while_it_waits_for_its_token_has_no_effect(bench: Bench) -> None:
    """Otherwise the server would grant a lease for the lock, and renew it forever."""
    log_in(bench, "alice", "a")
    waiting = FakeCall({"token": f"letters.{bench.member.applied_index + 1}"})
    bench.services.methods[b"/v3lockpb.Lock/Lock"].handler(waiting, pb.LockRequest(name=b"a").SerializeToString())
    waiting.cancel()
    bench.member.auth.tokens["letters"] = "alice"
    bench.turn()
    assert len(bench.member.lessor) == 0


def test_changed_password_invalidates_the_tokens(bench: Bench) -> None:
    root, alice = log_in(bench, "root", "r"), log_in(bench, "alice", "a")
    call(bench, "UserChangePassword", pb.AuthUserChangePasswordRequest(name="alice", password="new"), root)
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a"), alice) == BAD_TOKEN
    assert call(bench, "Authenticate", pb.AuthenticateRequest(name="alice", password="a")) == FAILED
    log_in(bench, "alice", "new")


def test_disabled_authentication_allows_everything(bench: Bench) -> None:
    call(bench, "AuthDisable", pb.AuthDisableRequest(), log_in(bench, "root", "r"))
    assert not isinstance(call(bench, "KV/Put", pb.PutRequest(key=b"q")), tuple)
    rejected = call(bench, "Authenticate", pb.AuthenticateRequest(name="root", password="r"))
    assert rejected == (PRECONDITION, "etcdserver: authentication is not enabled")


def test_common_name_of_the_certificate_is_the_user() -> None:
    """Unless the call has a token, or comes through the JSON gateway, which has a certificate of its own."""
    bench = Bench(auth=AuthOptions(bcrypt_cost=4, use_common_name=True))
    enable_auth(bench)

    def status(metadata: dict[str, str]) -> tuple[int, str]:
        call = FakeCall(metadata)
        call.common_name = "alice"
        request = pb.RangeRequest(key=b"a").SerializeToString()
        bench.services.methods[b"/etcdserverpb.KV/Range"].handler(call, request)
        bench.turn()
        assert call.status is not None
        return call.status

    assert status({})[0] == 0
    assert status({"token": "bad"}) == BAD_TOKEN
    assert status({"grpcgateway-accept": "*"}) == EMPTY


# ---- JSON web tokens ----


@pytest.fixture
def key_files(tmp_path: Any) -> dict[str, str]:
    key = ec.generate_private_key(ec.SECP256R1())
    pem = serialization.Encoding.PEM
    (tmp_path / "private.pem").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    (tmp_path / "public.pem").write_bytes(
        key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo)
    )
    other = ec.generate_private_key(ec.SECP256R1()).public_key()
    (tmp_path / "other.pem").write_bytes(other.public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo))
    (tmp_path / "garbage.pem").write_text("no key\n")
    (tmp_path / "empty.pem").write_text("\n")
    return {name: str(tmp_path / f"{name}.pem") for name in ("private", "public", "other", "garbage", "empty")}


def test_jwt_tokens(key_files: dict[str, str]) -> None:
    token_option = f"jwt,sign-method=ES256,priv-key={key_files['private']},pub-key={key_files['public']},ttl=10m"
    bench = Bench(auth=AuthOptions(token=token_option, bcrypt_cost=4))
    enable_auth(bench)
    alice = log_in(bench, "alice", "a")
    assert alice.count(".") == 2
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a"), alice).count == 0
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"q"), alice) == NOT_ALLOWED
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a"), alice[:-3] + "AAA") == BAD_TOKEN
    call(bench, "RoleAdd", pb.AuthRoleAddRequest(name="new"), log_in(bench, "root", "r"))
    old = (INVALID, "etcdserver: revision of auth store is old")
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a"), alice) == old


def test_jwt_of_an_administrator_is_invalid_after_a_password_change(key_files: dict[str, str]) -> None:
    """Other changes do not invalidate it: a script may add several users with one token, as with etcd."""
    bench = Bench(auth=AuthOptions(token=f"jwt,sign-method=ES256,priv-key={key_files['private']}", bcrypt_cost=4))
    enable_auth(bench)
    stolen = log_in(bench, "root", "r")
    for name in ("bob", "carol"):
        assert not isinstance(call(bench, "UserAdd", pb.AuthUserAddRequest(name=name, password="p"), stolen), tuple)
    change = pb.AuthUserChangePasswordRequest(name="root", password="new")
    assert not isinstance(call(bench, "UserChangePassword", change, stolen), tuple)
    assert call(bench, "UserAdd", pb.AuthUserAddRequest(name="mallory", password="p"), stolen) == BAD_TOKEN
    assert call(bench, "UserList", pb.AuthUserListRequest(), stolen) == BAD_TOKEN
    assert call(bench, "UserList", pb.AuthUserListRequest(), log_in(bench, "root", "new")).users


def attach_key_to_lease(bench: Bench, token: str) -> None:
    """Grants lease 7, with a key that alice may read and write."""
    call(bench, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=60), token)
    call(bench, "KV/Put", pb.PutRequest(key=b"a1", lease=7), token)


@pytest.mark.parametrize(
    ("change", "is_accepted"),
    [
        (("RoleAdd", pb.AuthRoleAddRequest(name="other")), True),
        (("UserChangePassword", pb.AuthUserChangePasswordRequest(name="alice", password="new")), True),
        (("UserChangePassword", pb.AuthUserChangePasswordRequest(name="root", password="new")), False),
    ],
)
def test_lease_requests_of_root_accept_a_jwt_from_before_a_change_that_concerns_others(
    key_files: dict[str, str], change: tuple[str, Any], is_accepted: bool
) -> None:
    bench = Bench(auth=AuthOptions(token=f"jwt,sign-method=ES256,priv-key={key_files['private']}", bcrypt_cost=4))
    enable_auth(bench)
    root = log_in(bench, "root", "r")
    attach_key_to_lease(bench, root)
    call(bench, *change, root)

    renewals = bench.stream("/etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, {"token": root})
    assert bool(renewals.send(pb.LeaseKeepAliveRequest(ID=7))) is is_accepted
    for name, request in [
        ("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True)),
        ("Lease/LeaseLeases", pb.LeaseLeasesRequest()),
        ("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=7)),
    ]:
        assert isinstance(call(bench, name, request, root), tuple) is not is_accepted, name


@pytest.mark.parametrize(
    ("user", "op", "change", "error"),
    [
        ("admin", ops.ROLE_ADD, pb.AuthRoleAddRequest(name="other"), type(None)),
        ("admin", ops.USER_DELETE, pb.AuthUserDeleteRequest(name="alice"), type(None)),
        ("admin", ops.USER_REVOKE_ROLE, pb.AuthUserRevokeRoleRequest(name="admin", role="root"), AuthOldRevisionError),
        ("admin", ops.USER_DELETE, pb.AuthUserDeleteRequest(name="admin"), AuthOldRevisionError),
        ("admin", ops.USER_CHANGE_PASSWORD, pb.AuthUserChangePasswordRequest(name="admin"), AuthOldRevisionError),
        ("alice", ops.ROLE_ADD, pb.AuthRoleAddRequest(name="other"), AuthOldRevisionError),
    ],
)
def test_revocation_of_a_lease_right_behind_an_auth_change(
    bench: Bench, user: str, op: int, change: Any, error: type
) -> None:
    root = log_in(bench, "root", "r")
    call(bench, "UserAdd", pb.AuthUserAddRequest(name="admin", password="p"), root)
    call(bench, "UserGrantRole", pb.AuthUserGrantRoleRequest(user="admin", role="root"), root)
    attach_key_to_lease(bench, root)
    revision = bench.member.auth.revision
    results: list[Applied] = []

    bench.member.propose(op, change.SerializeToString(), results.append, None, AuthInfo("root", revision))
    revocation = pb.LeaseRevokeRequest(ID=7).SerializeToString()
    bench.member.propose(ops.LEASE_REVOKE, revocation, results.append, None, AuthInfo(user, revision))
    bench.turn()

    assert [type(result.error) for result in results] == [type(None), error]


def test_jwt_public_key_can_be_in_a_certificate(key_files: dict[str, str], tmp_path: Path) -> None:
    key = serialization.load_pem_private_key(Path(key_files["private"]).read_bytes(), None)
    name, now = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "tokens")]), datetime.datetime.now(datetime.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + datetime.timedelta(days=1))
    certificate = tmp_path / "tokens.crt"
    certificate.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
    token_option = f"jwt,sign-method=ES256,priv-key={key_files['private']},pub-key={certificate}"
    bench = Bench(auth=AuthOptions(token=token_option, bcrypt_cost=4))
    enable_auth(bench)
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a"), log_in(bench, "alice", "a")).count == 0


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("paper", "expected simple or jwt"),
        ("jwt", "sign-method must be one of"),
        ("jwt,sign-method=ES256", "needs pub-key or priv-key"),
        ("jwt,sign-method=ES256,color=red", "invalid option"),
        ("jwt,sign-method=none,pub-key={public}", "sign-method must be one of"),
        ("jwt,sign-method=ES256,pub-key=/nowhere", "cannot read /nowhere"),
        ("jwt,sign-method=ES256,priv-key={private},pub-key={other}", "do not match"),
        ("jwt,sign-method=ES256,priv-key={garbage}", "not a private key in PEM format"),
        ("jwt,sign-method=RS256,priv-key={private}", "the keys cannot be used"),
        ("jwt,sign-method=HS256,priv-key={empty}", "is empty"),
    ],
)
def test_invalid_token_options_are_rejected_at_the_start(key_files: dict[str, str], option: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        Bench(auth=AuthOptions(token=option.format(**key_files)))


def test_leases_cannot_be_revoked_or_renewed_without_a_user(bench: Bench) -> None:
    """etcd allows it for leases without keys, but their owner may be about to use them."""
    root = log_in(bench, "root", "r")
    lease = call(bench, "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=60), root).ID
    assert call(bench, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease)) == EMPTY
    stream = bench.keep_alive()
    assert stream.send(pb.LeaseKeepAliveRequest(ID=lease)) == [] and stream.call.status == EMPTY
    alice = log_in(bench, "alice", "a")
    assert bench.keep_alive({"token": alice}).send(pb.LeaseKeepAliveRequest(ID=lease))[0].TTL == 60
    assert not isinstance(call(bench, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease), alice), tuple)


def test_keys_of_a_lease_are_listed_only_if_the_user_may_read_all_of_them(bench: Bench) -> None:
    root, alice = log_in(bench, "root", "r"), log_in(bench, "alice", "a")
    call(bench, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=7, TTL=60), root)
    call(bench, "KV/Put", pb.PutRequest(key=b"a1", lease=7), root)
    assert call(bench, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True), alice).keys == [b"a1"]
    call(bench, "KV/Put", pb.PutRequest(key=b"secret", lease=7), root)
    assert call(bench, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7, keys=True), alice) == NOT_ALLOWED
    assert call(bench, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=7), alice).grantedTTL == 60


def start(bench: Bench, path: str, request: Any, token: str) -> FakeCall:
    """Starts a unary call that may have to wait."""
    started = FakeCall({"token": token} if token else {})
    bench.services.methods[path.encode()].handler(started, request.SerializeToString())
    bench.turn()
    return started


def test_waiting_for_a_lock_continues_after_a_change_of_other_users(bench: Bench) -> None:
    alice, root = log_in(bench, "alice", "a"), log_in(bench, "root", "r")
    held, waiting, leaving = (start(bench, "/v3lockpb.Lock/Lock", pb.LockRequest(name=b"a"), alice) for _ in range(3))
    call(bench, "RoleAdd", pb.AuthRoleAddRequest(name="new"), root)
    leaving.cancel()
    bench.turn()
    assert call(bench, "KV/Range", pb.RangeRequest(key=b"a/", range_end=b"a0"), alice).count == 3  # as in etcd
    call(bench, "KV/DeleteRange", pb.DeleteRangeRequest(key=pb.LockResponse.FromString(held.sent[0]).key), alice)
    assert waiting.status == (0, "")


def test_waiting_for_a_lock_fails_without_the_permission(bench: Bench) -> None:
    alice, root = log_in(bench, "alice", "a"), log_in(bench, "root", "r")
    held, waiting = (start(bench, "/v3lockpb.Lock/Lock", pb.LockRequest(name=b"a"), alice) for _ in range(2))
    call(bench, "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name="alice", role="some"), root)
    call(bench, "KV/DeleteRange", pb.DeleteRangeRequest(key=pb.LockResponse.FromString(held.sent[0]).key), root)
    assert waiting.status == (UNKNOWN, "etcdserver: permission denied")


def test_observer_from_before_authentication_was_enabled_cannot_read_new_leaders() -> None:
    bench = Bench(auth=AuthOptions(bcrypt_cost=4))
    campaign = pb.CampaignRequest(name=b"q", value=b"public")
    leader = pb.CampaignResponse.FromString(
        start(bench, "/v3electionpb.Election/Campaign", campaign, "").sent[0]
    ).leader
    observer = bench.stream("/v3electionpb.Election/Observe", pb.LeaderResponse)
    assert observer.send(pb.LeaderRequest(name=b"q"))[0].kv.value == b"public"
    enable_auth(bench)
    root = log_in(bench, "root", "r")
    call(bench, "KV/Put", pb.PutRequest(key=b"q/1", value=b"secret"), root)
    call(bench, "KV/DeleteRange", pb.DeleteRangeRequest(key=leader.key), root)
    assert observer.responses() == [] and observer.call.status == (UNKNOWN, EMPTY[1])


def test_only_users_who_may_write_activate_the_alarm_for_space() -> None:
    """The alarm stops all writes of the cluster until an administrator disarms it."""
    bench = Bench(quota_bytes=10_000, auth=AuthOptions(bcrypt_cost=4))
    enable_auth(bench)
    alice = log_in(bench, "alice", "a")
    large = pb.PutRequest(key=b"q", value=bytes(20_000))
    txn = pb.TxnRequest(success=[pb.RequestOp(request_put=large)])
    for token, error in ((None, EMPTY), ("bad", BAD_TOKEN), (alice, NOT_ALLOWED)):
        assert call(bench, "KV/Put", large, token) == call(bench, "KV/Txn", txn, token) == error
    assert not bench.member.applier.state.alarms
    large.key = b"a"
    assert call(bench, "KV/Put", large, alice)[1] == "etcdserver: mvcc: database space exceeded"
    assert bench.member.applier.state.alarms


def test_watch_is_cancelled_when_its_user_is_deleted(bench: Bench) -> None:
    """As in etcd 3.5.1, it continues if the user only loses the permission to read the keys."""
    root, alice = log_in(bench, "root", "r"), log_in(bench, "alice", "a")
    alices_watch, roots_watch = bench.watch({"token": alice}), bench.watch({"token": root})
    assert alices_watch.create(b"a")[0].created and roots_watch.create(b"a")[0].created
    revoke = pb.AuthRoleRevokePermissionRequest(role="some", key=b"a", range_end=b"b")
    assert not isinstance(call(bench, "RoleRevokePermission", revoke, root), tuple)
    bench.tick()
    call(bench, "KV/Put", pb.PutRequest(key=b"a"), log_in(bench, "root", "r"))
    assert [len(response.events) for response in alices_watch.responses()] == [1]

    call(bench, "UserDelete", pb.AuthUserDeleteRequest(name="alice"), root)
    bench.tick()
    (last,) = alices_watch.responses()
    assert last.canceled and last.cancel_reason.endswith("PermissionDenied desc = etcdserver: permission denied")
    call(bench, "KV/Put", pb.PutRequest(key=b"a"), log_in(bench, "root", "r"))
    assert alices_watch.responses() == [] and len(roots_watch.responses()) == 2


@pytest.mark.pure
def test_watches_of_a_deleted_user_end_if_the_client_does_not_read(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each cancelled watch adds an unread response, so the stream closes before all watches are cancelled."""
    monkeypatch.setattr("kvcluster.rpc.watch.MAX_UNREAD_RESPONSES", 1)
    root, stream = log_in(bench, "root", "r"), bench.watch({"token": log_in(bench, "alice", "a")})
    for _ in range(3):
        stream.create(b"a")
    stream.call.buffered_bytes = HIGH_WATER_BYTES + 1
    call(bench, "UserDelete", pb.AuthUserDeleteRequest(name="alice"), root)
    bench.tick()
    assert stream.call.status == (2, "etcdserver: too many requests")
    assert len(bench.member.hub) == 0


EMPTY_NESTED_TXN = pb.TxnRequest(success=[{"request_txn": {}}])


@pytest.mark.parametrize("token", [None, "abcdefghijklmnop.1"])
def test_no_method_adds_to_the_log_without_valid_credentials(bench: Bench, token: str | None) -> None:
    samples: dict[str, list[Any]] = {"TxnRequest": [EMPTY_NESTED_TXN]}
    for _, request in ALLOWED_FOR_ALICE + FORBIDDEN_FOR_ALICE:
        samples.setdefault(type(request).__name__, []).append(request)
    leader = pb.LeaderKey(name=b"a", key=b"a/1", rev=1, lease=1)
    samples["LockRequest"] = [pb.LockRequest(name=b"a"), pb.LockRequest(name=b"a", lease=1)]
    samples["UnlockRequest"] = [pb.UnlockRequest(key=b"a/1")]
    samples["CampaignRequest"] = [pb.CampaignRequest(name=b"a"), pb.CampaignRequest(name=b"a", lease=1)]
    samples["ProclaimRequest"] = [pb.ProclaimRequest(leader=leader)]
    samples["ResignRequest"] = [pb.ResignRequest(leader=leader)]
    last_index = bench.storage.last_index()
    for service in (service for file in pb.FILES for service in file.services_by_name.values()):
        for method in service.methods:
            served = bench.services.methods.get(f"/{service.full_name}/{method.name}".encode())
            if served is None or method.server_streaming:
                continue
            payloads = [request.SerializeToString() for request in samples.get(method.input_type.name, [])]
            for payload in (b"", *payloads):
                unary = FakeCall(None if token is None else {"token": token})
                served.handler(unary, payload)
                bench.turn()
                assert unary.status is not None, method.name
                assert bench.storage.last_index() == last_index, method.name


@pytest.mark.parametrize(
    ("auth_info", "op", "error"),
    [
        (AuthInfo("alice", 5), ops.PUT, AuthOldRevisionError),
        (AuthInfo("name in a certificate", 1000), ops.PUT, PermissionDeniedError),
        (AuthInfo("alice", 1000), ops.COMPACT, PermissionDeniedError),
        (AuthInfo("alice", 1000), ops.ROLE_ADD, PermissionDeniedError),
    ],
)
def test_write_with_insufficient_credentials_stays_out_of_the_log(
    bench: Bench, auth_info: AuthInfo, op: int, error: type[Exception]
) -> None:
    last_index = bench.storage.last_index()
    results: list[Applied] = []
    bench.member.propose(op, pb.PutRequest(key=b"a").SerializeToString(), results.append, None, auth_info)
    bench.turn()
    assert isinstance(results[0].error, error)
    assert bench.storage.last_index() == last_index


def test_range_stream_fails_if_permissions_change_while_it_runs(bench: Bench) -> None:
    root, alice = log_in(bench, "root", "r"), log_in(bench, "alice", "a")
    call(bench, "KV/Put", pb.PutRequest(key=b"a1"), alice)
    early, late = streams = [
        bench.stream("/etcdserverpb.KV/RangeStream", pb.RangeStreamResponse, {"token": alice}) for _ in range(2)
    ]
    late.call.buffered_bytes = HIGH_WATER_BYTES + 1
    for stream in streams:
        stream.send(pb.RangeRequest(key=b"a", range_end=b"b"))
    call(bench, "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name="alice", role="some"), root)
    late.call.buffered_bytes = 0
    late.handler.on_drain()
    bench.turn()
    assert early.call.status == (0, "")
    assert late.call.status == (INVALID, "etcdserver: revision of auth store is old")
    assert late.responses() == []
