"""Retries of writes after errors that leave open whether the write has happened: it must happen exactly once."""

from __future__ import annotations

import pytest

from apiserver.server.storage import object_store
from apiserver.server.storage.object_store import Replacement, delete_if_unchanged, put_if_unchanged, read_with_retries
from kvcluster import AsyncCluster
from kvcluster.errors import LeaderChangedError, RequestTimeoutError

KEY = b"/registry/configmaps/default/c"


class Failing:
    """A client whose first writes fail. If `done`, they still take effect. `meanwhile` runs after them."""

    def __init__(self, kv, *, done: bool, meanwhile=None, times: int = 1) -> None:
        self._kv, self._done, self._meanwhile, self._times = kv, done, meanwhile, times
        self.writes = 0

    async def _write(self, write):
        self.writes += 1
        if self.writes > self._times:
            return await write()
        if self._done:
            await write()
        if self._meanwhile is not None:
            await self._meanwhile()
        raise RequestTimeoutError

    async def put_if(self, key, value, **named):
        return await self._write(lambda: self._kv.put_if(key, value, **named))

    async def delete_if(self, key, **named):
        return await self._write(lambda: self._kv.delete_if(key, **named))

    async def get(self, key, **named):
        return await self._kv.get(key, **named)


@pytest.fixture
async def kv():
    async with AsyncCluster(members=1) as store:
        yield store.client()


@pytest.mark.parametrize("done", [True, False])
async def test_a_creation_happens_exactly_once(kv, done):
    client = Failing(kv, done=done)
    result = await put_if_unchanged(client, KEY, b"{1}", mod_revision=0)
    found = (await kv.get(KEY)).kv
    assert (result.succeeded, result.revision, found.version) == (True, found.mod_revision, 1)
    assert client.writes == (1 if done else 2)


@pytest.mark.parametrize("done", [True, False])
async def test_an_update_happens_exactly_once(kv, done):
    before = await kv.put_if(KEY, b"{1}", mod_revision=0)
    result = await put_if_unchanged(Failing(kv, done=done), KEY, b"{2}", mod_revision=before.revision)
    found = (await kv.get(KEY)).kv
    assert (result.succeeded, result.revision, found.value, found.version) == (True, found.mod_revision, b"{2}", 2)


async def test_a_retry_does_not_overwrite_the_write_of_another_client(kv):
    before = await kv.put_if(KEY, b"{1}", mod_revision=0)
    client = Failing(kv, done=False, meanwhile=lambda: kv.put(KEY, b"{other}"))
    result = await put_if_unchanged(client, KEY, b"{2}", mod_revision=before.revision)
    assert not result.succeeded
    assert (await kv.get(KEY)).kv.value == b"{other}"


@pytest.mark.parametrize("done", [True, False])
async def test_a_deletion_happens_exactly_once(kv, done):
    before = await kv.put_if(KEY, b"{1}", mod_revision=0)
    assert (await delete_if_unchanged(Failing(kv, done=done), KEY, mod_revision=before.revision)).succeeded
    assert (await kv.get(KEY)).kv is None


async def test_reads_are_retried(kv):
    tries = 0

    async def read():
        nonlocal tries
        tries += 1
        if tries < 3:
            raise LeaderChangedError
        return await kv.get(KEY)

    assert (await read_with_retries(read)).kv is None
    assert tries == 3


async def test_after_the_last_retry_the_error_is_raised(kv, monkeypatch):
    monkeypatch.setattr(object_store, "RETRY_FOR_S", 0.0)
    with pytest.raises(RequestTimeoutError):
        await put_if_unchanged(Failing(kv, done=False, times=9), KEY, b"{1}", mod_revision=0)


class Late:
    """A client whose first write is carried out after its second has begun."""

    def __init__(self, kv) -> None:
        self._kv, self._first = kv, None

    async def _write(self, write):
        if self._first is None:
            self._first = write
            raise TimeoutError
        await self._first()
        return await write()

    async def put_if(self, key, value, **named):
        return await self._write(lambda: self._kv.put_if(key, value, **named))

    async def delete_if(self, key, **named):
        return await self._write(lambda: self._kv.delete_if(key, **named))

    async def get(self, key, **named):
        return await self._kv.get(key, **named)

    async def txn(self, *arguments):
        return await self._write(lambda: self._kv.txn(*arguments))


async def test_a_write_that_happens_during_its_retry_succeeds(kv):
    created = await put_if_unchanged(Late(kv), KEY, b"{1}", mod_revision=0)
    found = (await kv.get(KEY)).kv
    assert (created.succeeded, created.revision, found.version) == (True, found.mod_revision, 1)
    assert (await delete_if_unchanged(Late(kv), KEY, mod_revision=created.revision)).succeeded
    assert (await kv.get(KEY)).kv is None


async def test_a_write_of_several_keys_that_happens_during_its_retry_succeeds(kv):
    related = [Replacement(b"other", b"{2}", 0)]
    assert (await put_if_unchanged(Late(kv), KEY, b"{1}", mod_revision=0, related=related)).succeeded


@pytest.mark.parametrize("exists", [True, False])
async def test_a_write_that_another_client_has_overwritten_is_no_conflict(kv, exists):
    revision = (await kv.put(KEY, b"{1}")).revision if exists else 0
    client = Failing(kv, done=True, meanwhile=lambda: kv.put(KEY, b"{other}"))
    result = await put_if_unchanged(client, KEY, b"{2}", mod_revision=revision)
    assert result.succeeded
    assert (await kv.get(KEY, revision=result.revision)).kv.value == b"{2}"


@pytest.mark.parametrize("hidden_by", ["deletion", "compaction"])
async def test_an_update_whose_outcome_stays_unknown_raises_its_error(kv, hidden_by):
    async def hide():
        if hidden_by == "deletion":
            await kv.delete(KEY)
        else:
            await kv.compact((await kv.put(KEY, b"{other}")).revision)

    before = await kv.put(KEY, b"{1}")
    with pytest.raises(RequestTimeoutError):
        await put_if_unchanged(Failing(kv, done=True, meanwhile=hide), KEY, b"{2}", mod_revision=before.revision)
