"""Checks that an API server follows the store: it must deny a user whose RoleBinding was deleted behind its back."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus

from apiserver.client import HttpTransport, load_kubeconfig
from apiserver.errors import ServerUnreachableError
from tests.connections.kubernetes import POLL_S, REQUEST_TIMEOUT_S, Object
from tests.connections.members import Member
from tests.connections.rounds import Limit, Round
from tests.helpers.ports import free_ports
from tests.histories.processes import write_kubeconfig
from tests.simulation import Violation

BINDINGS = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings"
SECRETS = "/api/v1/namespaces/default/secrets"
SECRET = {"metadata": {"generateName": "secret-"}}


class Revocations:
    """An API server with all endpoints, and users who each have a RoleBinding with their name."""

    def __init__(self, round: Round) -> None:
        self._round = round
        [self._port] = free_ports(1)
        kubeconfig = write_kubeconfig(round.host.directory, self._port)
        self._transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
        self._users: list[str] = []

    async def start(self, members: Sequence[Member], checks: int) -> None:
        """Starts the API server, and adds one user for each later check."""
        stack = self._round.stack
        urls = [member.client_url for member in members]
        stack.push_async_callback(await self._round.host.start_api_server(self._port, urls, members[0].client_tls))
        stack.push_async_callback(self._transport.close)
        self._users = [f"user-{number}" for number in range(checks)]
        await self._expect(Limit.START, "/readyz", [HTTPStatus.OK], "/readyz")
        for user in self._users:
            binding = {
                "metadata": {"name": user},
                "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
                "subjects": [{"kind": "User", "name": user}],
            }
            await self._expect(
                Limit.START, "a new RoleBinding", [HTTPStatus.CREATED, HTTPStatus.CONFLICT], BINDINGS, binding
            )
            await self._expect(Limit.START, "a permitted write", [HTTPStatus.CREATED], SECRETS, SECRET, user)

    async def check(self, healthy: Member) -> None:
        """Deletes a RoleBinding through a healthy member, as a second API server would. Raises Violation."""
        user = self._users.pop()
        limit = Limit.COMPONENT
        async with self._round.within(limit, f"{healthy.name} did not delete a RoleBinding"):
            await healthy.call(lambda client: client.delete(f"/registry/rolebindings/default/{user}".encode()))
        await self._expect(limit, "a write without a RoleBinding", [HTTPStatus.FORBIDDEN], SECRETS, SECRET, user)
        await self._expect(limit, "a permitted write", [HTTPStatus.CREATED], SECRETS, SECRET)
        await self._expect(limit, "a list", [HTTPStatus.OK], SECRETS)
        await self._expect(limit, "/readyz", [HTTPStatus.OK], "/readyz")

    async def _expect(
        self, limit: Limit, subject: str, statuses: Sequence[int], path: str, body: Object | None = None, user: str = ""
    ) -> None:
        """Sends a GET, or a POST of `body`, until the response has one of the statuses. The default user is the admin."""
        headers = [("Content-Type", "application/json")]
        if user:
            headers.append(("Impersonate-User", user))
        method, data = "GET", b""
        if body is not None:
            method, data = "POST", json.dumps(body).encode()

        status = None
        try:
            async with self._round.within(limit, f"{subject} did not get {statuses[0]}"):
                while True:
                    with suppress(TimeoutError, ServerUnreachableError):
                        async with asyncio.timeout(REQUEST_TIMEOUT_S):
                            response = await self._transport.request(method, path, headers=headers, body=data)
                        status = response.status
                    if status in statuses:
                        return
                    await asyncio.sleep(POLL_S)
        except Violation as violation:
            raise Violation(f"{violation}, but {status or 'no response'}") from None
