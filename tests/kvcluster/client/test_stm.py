"""All reads of one attempt of `run_stm` see one revision."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from kvcluster import AsyncCluster, Client, PutOp, Stm, run_stm


@pytest.fixture
async def client() -> AsyncIterator[Client]:
    """A store of its own, because these tests compact it."""
    async with AsyncCluster(members=1) as cluster:
        await put_both(cluster.client(), b"1")
        yield cluster.client()


async def put_both(client: Client, value: bytes) -> int:
    return (await client.txn(success=[PutOp(b"a", value), PutOp(b"b", value)])).revision


@pytest.mark.parametrize("compacts", [False, True])
async def test_a_write_between_two_reads_is_not_seen(client: Client, compacts: bool):
    async def read(stm: Stm) -> bytes | None:
        first = await stm.get(b"a")
        if first == b"1":
            revision = await put_both(client, b"2")
            if compacts:
                await client.compact(revision)
        assert await stm.get(b"b") == first
        return first

    assert await run_stm(client, read) == b"2"


async def test_gathered_reads_see_one_revision(client: Client, monkeypatch: pytest.MonkeyPatch):
    get, values = client.get, [b"2"]

    async def get_after_a_write(key: bytes, **options):
        if key == b"b" and values:
            await put_both(client, values.pop())
        result = await get(key, **options)
        await asyncio.sleep(0)
        return result

    async def read(stm: Stm) -> None:
        first, second = await asyncio.gather(stm.get(b"a"), stm.get(b"b"))
        assert first == second

    monkeypatch.setattr(client, "get", get_after_a_write)
    await run_stm(client, read)


async def test_a_compaction_without_a_conflict_causes_no_retry(client: Client):
    async def read(stm: Stm) -> bytes | None:
        assert not await client.get(b"attempted")
        await stm.get(b"a")
        await client.compact((await client.put(b"attempted", b"")).revision)
        return await stm.get(b"b")

    assert await run_stm(client, read) == b"1"
