"""The clients under test: of a real etcd, of our server through sockets, and embedded.

Most tests run with all three. They share one etcd process, so each test uses keys with a prefix of its own, and compares
revisions only with each other.
"""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator, Callable

import pytest

from kvcluster import AsyncCluster, ServerConfig
from kvcluster.client import Client, connect

Key = Callable[[str], bytes]

_numbers = itertools.count()


@pytest.fixture
def key() -> Key:
    """`key("a")` is a key under this test's own prefix, `key("")`."""
    prefix = f"test-{next(_numbers)}/"
    return lambda name: (prefix + name).encode()


@pytest.fixture
async def remote(etcd_url: str) -> AsyncIterator[Client]:
    """A client of the real etcd."""
    async with await connect(etcd_url) as client:
        yield client


@pytest.fixture(params=["etcd", "served", "embedded"])
async def client(request: pytest.FixtureRequest) -> AsyncIterator[Client]:
    if request.param == "etcd":
        async with await connect(request.getfixturevalue("etcd_url")) as remote:
            yield remote
        return
    async with AsyncCluster(members=1, server=ServerConfig(watch_progress_notify_interval_s=0.2)) as cluster:
        if request.param == "embedded":
            yield cluster.client()
            return
        async with await connect(await cluster.listen()) as remote:
            yield remote
