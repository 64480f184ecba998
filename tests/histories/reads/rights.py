"""Checks that each server's authorizers follow the store: a user and a node gain and lose the right to read a Secret.

All other clients are administrators. So the authorizers are idle between two checks, and only their first decision counts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from http import HTTPStatus
from typing import NamedTuple

from apiserver import User
from kvcluster.client import Client
from tests.helpers import builders
from tests.histories.faults import POLL_S
from tests.histories.history import Object, Problem, Verb, Violation
from tests.histories.in_process import Server
from tests.histories.reads.writers import prepare
from tests.histories.workload import send

CORE = "/api/v1/namespaces/default"
RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces/default"
NAME = "reader"
METADATA = {"name": NAME}


class Grant(NamedTuple):
    """An object that lets a user read the Secret while it exists."""

    user: User
    api: str
    plural: str
    obj: Object

    async def exists(self, store: Client) -> bool:
        return (await store.get(f"/registry/{self.plural}/default/{NAME}".encode())).kv is not None


_BINDING = {
    "metadata": METADATA,
    "roleRef": {"kind": "Role", "name": NAME},
    "subjects": [{"kind": "User", "name": "bob"}],
}
_POD = builders.pod(NAME, nodeName="n", imagePullSecrets=[{"name": NAME}], terminationGracePeriodSeconds=0)
GRANTS = (
    Grant(User("bob"), RBAC, "rolebindings", _BINDING),
    Grant(User("system:node:n", groups=("system:nodes",)), CORE, "pods", _POD),
)


async def set_up_rights(server: Server) -> None:
    rule = {"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"]}
    await prepare(server, Verb.CREATE, f"{RBAC}/roles", {"metadata": METADATA, "rules": [rule]})
    await prepare(server, Verb.CREATE, f"{CORE}/secrets", {"metadata": METADATA})
    await send(server, Verb.CREATE, f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})


async def reverse_rights(server: Server, store: Client) -> None:
    """Revokes each right that is granted, and grants the others. It retries without a limit."""
    for grant in GRANTS:
        existed = await grant.exists(store)
        while await grant.exists(store) == existed:
            if existed:
                await send(server, Verb.DELETE, f"{grant.api}/{grant.plural}/{NAME}")
            else:
                await send(server, Verb.CREATE, f"{grant.api}/{grant.plural}", grant.obj)
            await asyncio.sleep(POLL_S)


async def check_rights(servers: Sequence[Server], store: Client) -> list[Violation]:
    violations = []
    for grant in GRANTS:
        expected = HTTPStatus.OK if await grant.exists(store) else HTTPStatus.FORBIDDEN
        for number, server in enumerate(servers):
            status, _ = await send(server.api.in_process_transport(grant.user), Verb.GET, f"{CORE}/secrets/{NAME}")
            if status != expected:
                evidence = f"{grant.user.name} got {status} from server {number}, expected {expected}"
                violations.append(Violation(Problem.STALE_AUTHORIZER, (evidence,)))
    return violations
