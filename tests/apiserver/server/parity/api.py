"""Sends the same requests to our API server and to a real one."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from apiserver.client import Object, Transport
from tests.helpers.waiting import WAIT_S

TESTDATA = Path(__file__).parent / "testdata"
NAMESPACE = "parity"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


class Result(NamedTuple):
    """A response. `body` is empty if it is not a JSON object."""

    code: int
    body: Object


class Api:
    """A client that returns errors like other responses."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def call(self, method: str, path: str, body: Any = None, **query: str) -> Result:
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        response = await self._transport.request(
            method,
            path,
            query=list(query.items()),
            headers=[("Content-Type", media)],
            body=b"" if body is None else json.dumps(body).encode(),
        )
        return Result(response.status, json.loads(response.body) if response.body.startswith(b"{") else {})

    async def must(self, method: str, path: str, body: Any = None) -> Object:
        """Returns the body of a response that has to be successful."""
        result = await self.call(method, path, body)
        assert result.code < 300, (method, path, result.body)
        return result.body

    async def prepare(self) -> None:
        """Creates the namespace and the CRDs that the probes need, unless they exist."""
        await self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        await self.call("POST", f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})
        for crd in load_crds():
            await self.call("POST", CRDS, crd)
            path = f"/apis/{crd['spec']['group']}/v1/{crd['spec']['names']['plural']}"
            async with asyncio.timeout(WAIT_S):
                while (await self.call("GET", path)).code != 200:  # noqa: ASYNC110 - no event says that it is served
                    await asyncio.sleep(0)


def load_crds() -> list[Object]:
    return list(yaml.safe_load_all((TESTDATA / "crds.yaml").read_text()))


def group_path(api_version: str) -> str:
    return f"/apis/{api_version}" if "/" in api_version else f"/api/{api_version}"
