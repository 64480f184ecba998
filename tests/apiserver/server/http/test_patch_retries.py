"""A patch is applied again after a conflict, and must then be the one that the client has sent."""

from __future__ import annotations

import json

import pytest

from apiserver.objects.kinds.schemas import find_type
from apiserver.server.http import read_patch

PORTS = [{"port": 80}]


@pytest.mark.usefixtures("default_version")
@pytest.mark.parametrize(
    ("kind", "body"),
    [
        ("merge", {"spec": {"ports": PORTS}}),
        ("strategic", {"spec": {"ports": PORTS}}),
        ("json", [{"op": "add", "path": "/spec/ports", "value": PORTS}]),
    ],
)
async def test_a_retry_does_not_see_what_the_first_attempt_has_allocated(kind: str, body: object):
    patch = await read_patch(kind, json.dumps(body).encode(), find_type("core.v1.Service"))
    patch.apply({"spec": {}})["spec"]["ports"][0]["nodePort"] = 30000
    assert patch.apply({"spec": {}}) == {"spec": {"ports": PORTS}}
