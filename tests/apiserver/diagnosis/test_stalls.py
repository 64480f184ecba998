"""A stall of this process, as on a busy host, does not change a diagnosis."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.client import resource_name
from apiserver.diagnosis.loading import LIST_TIMEOUT_S, diagnose
from apiserver.testing.local_backend import LocalBackend
from tests.helpers.clocks import skip_loop_time


async def test_no_kind_is_reported_as_unlisted(monkeypatch: pytest.MonkeyPatch):
    async with LocalBackend(nodes=0) as cluster:
        client = cluster.client()
        list_all = client.list_all

        async def list_after_a_stall(resource, *arguments, **options):
            if resource_name(resource).plural == "customresourcedefinitions":
                skip_loop_time(monkeypatch, 2 * LIST_TIMEOUT_S)
                for _ in range(3):  # a response over a socket also takes some turns of the loop
                    await asyncio.sleep(0)
            return await list_all(resource, *arguments, **options)

        monkeypatch.setattr(client, "list_all", list_after_a_stall)
        assert (await diagnose(client)).unlisted == []
