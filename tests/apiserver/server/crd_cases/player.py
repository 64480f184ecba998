"""Plays CRD cases against an API server, and compares or records the responses."""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl

from apiserver.client import Object, Transport
from tests.apiserver.server.crd_cases.cases import ERROR_PARTS, WARNINGS, Case, Step, part_of
from tests.apiserver.server.parity.api import CRDS, Result
from tests.helpers.waiting import WAIT_S

SETTLE_S = 8.0
"""How long the recorder waits before a step with `wait`."""


def same(a: Any, b: Any) -> bool:
    """Compares JSON values. Unlike in Python, true is not 1."""
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(same(a[key], b[key]) for key in a)
    if isinstance(a, list) and isinstance(b, list):
        return len(a) == len(b) and all(map(same, a, b, strict=False))
    return isinstance(a, bool) == isinstance(b, bool) and a == b


class Player:
    """A client for cases. It pauses for `pause_s` before it repeats a request."""

    def __init__(self, transport: Transport, pause_s: float = 0) -> None:
        self._transport = transport
        self._pause_s = pause_s

    @asynccontextmanager
    async def installed(self, crd: Object | None) -> AsyncIterator[Result]:
        """Creates a CRD, waits until it is established, yields the response to the create, and deletes the CRD."""
        if crd is None:
            yield Result(HTTPStatus.CREATED, {})
            return
        path = f"{CRDS}/{crd['metadata']['name']}"

        async def is_established() -> bool:
            conditions = part_of((await self.send({"method": "GET", "path": path})).body, "conditions")
            return "True" in conditions.get("Established", ())

        async def is_gone() -> bool:
            return (await self.send({"method": "GET", "path": path})).code == HTTPStatus.NOT_FOUND

        created = await self.send({"method": "POST", "path": CRDS, "body": crd})
        if created.code != HTTPStatus.CREATED:
            yield created
            return
        try:
            assert await self._until(is_established, WAIT_S), f"{path} is not established"
            yield created
        finally:
            await self.send({"method": "DELETE", "path": path})
            await self._until(is_gone, WAIT_S)

    async def compare(self, case: Case, created: Result, patience_s: float = WAIT_S) -> str | None:
        """Plays a case, and describes its first difference. A step with `wait` may take `patience_s`."""
        if created.code != case.get("crd_status", HTTPStatus.CREATED):
            return f"the CRD gets {created.code}, not {case['crd_status']}: {created.body.get('message', '')}"
        found = [await self._compare_step(step, patience_s if step.get("wait") else 0) for step in case["steps"]]
        return next((f"step {number}: {text}" for number, text in enumerate(found, 1) if text), None)

    async def record(self, case: Case, created: Result) -> None:
        """Plays a case, and writes the responses into it."""
        if "crd" in case:
            case["crd_status"] = created.code
        if created.code != HTTPStatus.CREATED:
            case["steps"] = []
        for step in case["steps"]:
            await asyncio.sleep(SETTLE_S if step.get("wait") else 0)
            step["status"], body = await self.send(step)
            if "part" in step and (step["part"] in ERROR_PARTS) == (step["status"] >= HTTPStatus.BAD_REQUEST):
                step["expect"] = part_of(body, step["part"])
            else:
                step.pop("part", None)
                step.pop("expect", None)

    async def _compare_step(self, step: Step, patience_s: float) -> str | None:
        difference = None

        async def passes() -> bool:
            nonlocal difference
            difference = _difference(step, await self.send(step))
            return difference is None

        await self._until(passes, patience_s)
        return difference

    async def _until(self, holds: Callable[[], Awaitable[bool]], limit_s: float) -> bool:
        end = time.monotonic() + limit_s
        while not await holds():
            if time.monotonic() >= end:
                return False
            await asyncio.sleep(self._pause_s)
        return True

    async def send(self, step: Step) -> Result:
        headers = [
            ("Content-Type", step.get("content_type") or "application/json"),
            ("Accept", step.get("accept") or "application/json"),
        ]
        path, _, query = step["path"].partition("?")
        pairs = parse_qsl(query)
        body = b"" if step.get("body") is None else json.dumps(step["body"]).encode()
        while True:
            response = await self._transport.request(step["method"], path, query=pairs, headers=headers, body=body)
            if response.status != HTTPStatus.TOO_MANY_REQUESTS:
                content = json.loads(response.body) if response.body.startswith(b"{") else {}
                if step.get("part") == "warnings":
                    content[WARNINGS] = re.findall(r'299 - "((?:[^"\\]|\\.)*)"', response.headers.get("Warning", ""))
                return Result(response.status, content)
            await asyncio.sleep(self._pause_s)


def _difference(step: Step, result: Result) -> str | None:
    if result.code != step["status"]:
        return f"status {result.code}, not {step['status']}: {result.body.get('message', '')}"
    if "expect" in step and not same(found := part_of(result.body, step["part"]), step["expect"]):
        return f"{step['part']} is {json.dumps(found)}, not {json.dumps(step['expect'])}"
    return None
