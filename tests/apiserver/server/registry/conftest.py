"""A client for an API server in the same process."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.sharing import assert_unchanged

JSON_PATCH = "application/json-patch+json"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"

CONFIGMAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"


class Api:
    """Requests to one server. `headers` are those of the last response, with names in lower case."""

    def __init__(self, server: ApiServer) -> None:
        self.server = server
        self._transport = server.in_process_transport()
        self.headers: dict[str, str] = {}

    async def call(
        self, method: str, path: str, body: Any = None, *, type: str = "application/json", agent: str = "tester/1.0"
    ) -> tuple[int, Any]:
        """Returns (status, decoded body)."""
        path, _, query = path.partition("?")
        pairs = [tuple(pair.split("=", 1)) for pair in query.split("&")] if query else []
        raw = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        headers = [("content-type", type), ("user-agent", agent)]
        response = await self._transport.request(method, path, query=pairs, headers=headers, body=raw)
        self.headers = {name.lower(): value for name, value in response.headers.items()}
        try:
            return response.status, json.loads(response.body)
        except ValueError:
            return response.status, response.body.decode()

    async def ok(self, method: str, path: str, body: Any = None, **more: Any) -> Any:
        """Returns the body of a request that must succeed."""
        status, obj = await self.call(method, path, body, **more)
        assert status in (200, 201, 202), obj
        return obj

    async def apply(self, path: str, body: Any, manager: str = "one", more: str = "") -> tuple[int, Any]:
        """Sends a server-side apply. `more` has further query parameters, such as "&force=true"."""
        return await self.call("PATCH", f"{path}?fieldManager={manager}{more}", body, type=APPLY)


def owners(obj: Any) -> dict[tuple[str, str, str], Any]:
    """{(manager, operation, subresource): fields that it owns}"""
    return {
        (entry["manager"], entry["operation"], entry.get("subresource", "")): entry["fieldsV1"]
        for entry in obj["metadata"].get("managedFields", ())
    }


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with AsyncCluster(members=1) as store:
        server = ApiServer(ApiServerConfig(seed=1), store.client())
        await server.start()
        yield Api(server)
        assert_unchanged(server)
        await server.stop()
