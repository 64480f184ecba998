"""Random calls with authentication on a real etcd and on our server: the same responses, error codes and messages.

Not generated, because 3.5.1 allows them and later versions do not: nested transactions; transactions that put with a lease or
prev_kv; permissions for empty or inverted ranges; calls without a token that are not about keys.

Not generated either: two permissions of a role that begin at the same key, because 3.5.1 may store them twice.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from kvcluster import pb
from tests.helpers.processes import find_binary
from tests.kvcluster.differential.operations import NEWEST
from tests.kvcluster.differential.sides import Connection, connect, read_version, serving

pytestmark = pytest.mark.skipif(find_binary("etcd") is None, reason="etcd is not installed")

USERS, ROLES = ("root", "u1", "u2", "u3"), ("root", "r1", "r2")
KEYS = (b"a", b"b", b"c", b"c1", b"d")
ENDS = (b"", b"", b"b", b"c", b"d", b"e", b"\0")

PERMISSION_ENDS = {b"a": b"c", b"b": b"", b"c": b"\0", b"c1": b"d", b"d": b""}

Step = tuple[str, Any, str | None]
"""Name of the RPC, request, and the user whose token is sent. "stranger": an invalid token; None: no token."""


class Side:
    """One of the two servers, and the tokens that it has issued by user."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._tokens: dict[str, str] = {}

    async def call(self, name: str, request: Any, who: str | None = None) -> Any:
        metadata = {} if who is None else {"token": self._tokens.get(who, "nobody's")}
        service = "KV" if name in ("Range", "Put", "DeleteRange", "Txn") else "Auth"
        outcome = await self._connection.call(f"/etcdserverpb.{service}/{name}", request.SerializeToString(), metadata)
        if not outcome.ok:
            return outcome.code, outcome.details
        response = getattr(pb, type(request).__name__.replace("Request", "Response")).FromString(outcome.payload)
        response.ClearField("header")
        if name == "RoleGet":  # etcd returns permissions with the same key in any order
            return sorted((perm.key, perm.range_end, perm.permType) for perm in response.perm)
        if name == "Authenticate":
            self._tokens[request.name] = response.token
            return "a token"
        return response


def steps(seed: int, operations: int) -> Iterator[Step]:
    random = Random(seed)
    pick = random.choice
    yield "UserAdd", pb.AuthUserAddRequest(name="root", password="root"), None
    yield "UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"), None
    yield "AuthEnable", pb.AuthEnableRequest(), None
    yield "Authenticate", pb.AuthenticateRequest(name="root", password="root"), None
    for _ in range(operations):
        user, role = pick(USERS), pick(ROLES)
        key, end = pick(KEYS), pick(ENDS)
        if end not in (b"", b"\0") and end <= key:
            end = b""
        who = random.choices(("root", pick(USERS), "stranger", None), (2, 10, 0.5, 0.5))[0]
        admin = "root" if random.random() < 0.9 else who
        perm = pb.Permission(permType=pick((0, 1, 2)), key=key, range_end=PERMISSION_ENDS[key])
        options = pb.UserAddOptions(no_password=random.random() < 0.1)
        compare = pb.Compare(key=key, target=pb.Compare.VERSION, result=pick((0, 1)), version=1)
        ops = [
            pb.RequestOp(request_range=pb.RangeRequest(key=key, range_end=end)),
            pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"t")),
            pb.RequestOp(
                request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=random.random() < 0.3)
            ),
        ]
        yield random.choices(
            [
                ("Range", pb.RangeRequest(key=key, range_end=end, serializable=random.random() < 0.3), who),
                ("Put", pb.PutRequest(key=key, value=b"v", prev_kv=random.random() < 0.3), who),
                ("DeleteRange", pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=random.random() < 0.3), who),
                ("Txn", pb.TxnRequest(compare=[compare], success=[pick(ops)], failure=[pick(ops)]), who),
                ("Authenticate", pb.AuthenticateRequest(name=user, password=pick((user, user, user, "wrong"))), None),
                ("UserAdd", pb.AuthUserAddRequest(name=user, password=user, options=options), admin),
                ("UserDelete", pb.AuthUserDeleteRequest(name=user), admin),
                ("UserChangePassword", pb.AuthUserChangePasswordRequest(name=user, password=user), admin),
                ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role), admin),
                ("UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=user, role=role), admin),
                ("UserGet", pb.AuthUserGetRequest(name=user), who),
                ("UserList", pb.AuthUserListRequest(), who),
                ("RoleAdd", pb.AuthRoleAddRequest(name=pick(("r1", "r2"))), admin),
                ("RoleDelete", pb.AuthRoleDeleteRequest(role=role), admin),
                ("RoleGet", pb.AuthRoleGetRequest(role=role), who),
                ("RoleList", pb.AuthRoleListRequest(), who),
                ("RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=role, perm=perm), admin),
                (
                    "RoleRevokePermission",
                    pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=perm.range_end),
                    admin,
                ),
                ("AuthStatus", pb.AuthStatusRequest(), who),
            ],
            (20, 20, 6, 12, 12, 4, 0.7, 0.5, 5, 1, 2, 1, 3, 0.7, 2, 1, 8, 2, 2),
        )[0]


@pytest.mark.integration
@pytest.mark.parametrize(("seed", "operations"), [(1, 750), pytest.param(2, 5000, marks=pytest.mark.slow)])
async def test_responses_with_authentication_equal_those_of_etcd(tmp_path: Path, seed: int, operations: int):
    async with serving("etcd", tmp_path) as etcd, serving("native", tmp_path) as ours:
        connections = await asyncio.gather(connect(etcd), connect(ours))
        sides = [Side(connection) for connection in connections]
        is_old = await read_version(connections[0]) < NEWEST
        for number, (name, request, who) in enumerate(steps(seed, operations)):
            if name == "AuthStatus" and is_old and who != "root":
                continue  # before 3.7, it needs an administrator
            theirs, own = await asyncio.gather(*(side.call(name, request, who) for side in sides))
            assert theirs == own, f"seed {seed}, step {number}: {name} {request} as {who}"
