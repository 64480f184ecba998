"""What `client.mirror` and `client.register` cost their process, in both clients. A plain paged range is the yardstick."""

from __future__ import annotations

import asyncio
import gc
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Sized
from contextlib import AsyncExitStack, ExitStack, contextmanager

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.cases.transports import serve
from benchmarks.servers import python_with
from kvcluster import Client, PutOp, connect, prefix_end
from kvcluster.client import sync

PREFIX = b"config/"
VALUE = b"v" * 100
PAGE_KEYS = 1000
TXN_KEYS = 100
SMALL_PREFIX, SMALL_KEYS = b"flags/", 10
REPEATS = 500
CALLS = {
    "small-mirror": f"open and close a mirror of {SMALL_KEYS} keys",
    "change": "a put, and a `sync` of the large mirror",
    "register": "register a key, and end the registration",
    "register-many": f"the same, with {REPEATS} registrations at a time",
}
"""The titles of the figures that both clients have."""


async def read_pages(client: Client) -> dict[bytes, bytes]:
    values: dict[bytes, bytes] = {}
    start, revision = PREFIX, 0
    while True:
        page = await client.range(start, prefix_end(PREFIX), limit=PAGE_KEYS, revision=revision)
        values.update({kv.key: kv.value for kv in page.kvs})
        if not page.more:
            return values
        start, revision = page.kvs[-1].key + b"\0", revision or page.revision


@contextmanager
def timing(figures: Figures, name: str, operations: int = 1) -> Iterator[None]:
    """Records the CPU time of the block in milliseconds, divided by the number of its operations."""
    gc.collect()
    before_s = time.process_time()
    yield
    figures[name] = (time.process_time() - before_s) * 1000 / operations


def check_size(mirror: Sized, keys: int) -> None:
    if len(mirror) != keys:
        raise RuntimeError(f"the mirror has {len(mirror)} of {keys} keys")


async def measure_async_client(endpoint: str, keys: int, repeats: int) -> Figures:
    figures: Figures = {}
    async with connect(endpoint) as client:
        for start in range(0, keys, TXN_KEYS):
            await client.txn(success=[PutOp(b"%s%d" % (PREFIX, start + n), VALUE) for n in range(TXN_KEYS)])
        await client.txn(success=[PutOp(b"%s%d" % (SMALL_PREFIX, n), VALUE) for n in range(SMALL_KEYS)])

        with timing(figures, "range"):
            values = await read_pages(client)
        async with AsyncExitStack() as stack:
            with timing(figures, "mirror"):
                mirror = await stack.enter_async_context(client.mirror(PREFIX))
            check_size(values, keys)
            if mirror != values:
                raise RuntimeError("the mirror differs from the store")
            with timing(figures, "change", repeats):
                for _ in range(repeats):
                    await client.put(PREFIX + b"0", VALUE)
                    await mirror.sync()
        with timing(figures, "small-mirror", repeats):
            for _ in range(repeats):
                async with client.mirror(SMALL_PREFIX) as mirror:
                    check_size(mirror, SMALL_KEYS)

        with timing(figures, "register", repeats):
            for _ in range(repeats):
                async with client.register(b"workers/0", VALUE):
                    pass
        with timing(figures, "register-many", repeats):
            async with AsyncExitStack() as stack:
                for number in range(repeats):
                    await stack.enter_async_context(client.register(b"workers/%d" % number, VALUE))
    return figures | {"ratio": figures["mirror"] / figures["range"]}


def measure_blocking_client(endpoint: str, keys: int, repeats: int) -> Figures:
    """Reads the keys that `measure_async_client` has written."""
    figures: Figures = {}
    with sync.connect(endpoint) as client:
        with ExitStack() as stack:
            with timing(figures, "mirror"):
                mirror = stack.enter_context(client.mirror(PREFIX))
            check_size(mirror, keys)
            with timing(figures, "change", repeats):
                for _ in range(repeats):
                    client.put(PREFIX + b"0", VALUE)
                    mirror.sync()
        with timing(figures, "small-mirror", repeats):
            for _ in range(repeats):
                with client.mirror(SMALL_PREFIX) as small_mirror:
                    check_size(small_mirror, SMALL_KEYS)

        with timing(figures, "register", repeats):
            for _ in range(repeats):
                with client.register(b"workers/0", VALUE):
                    pass
        with timing(figures, "register-many", repeats), ExitStack() as stack:
            for number in range(repeats):
                stack.enter_context(client.register(b"workers/%d" % number, VALUE))
    return {f"blocking {name}": value for name, value in figures.items()}


def measure(side: Side) -> Figures:
    assert side.packages is not None
    with serve(side.packages, "native") as server:
        keys, repeats = (200, 3) if side.is_quick else (100_000, REPEATS)
        command = [*python_with(side.packages), __file__, server.endpoint, str(keys), str(repeats)]
        figures: Figures = json.loads(subprocess.check_output(command))
    return figures


CASE = Case(
    "mirror",
    "What do mirrors and registrations cost?",
    measure,
    describe_peer=None,
    rows=[
        Row("mirror", "a mirror of 100,000 keys", "ms"),
        Row("range", "the same keys in pages of 1,000", "ms"),
        Row("ratio", "the ratio of these costs", "×"),
        *(Row(name, title, "ms") for name, title in CALLS.items()),
        Row("blocking mirror", "blocking client: a mirror of 100,000 keys", "ms"),
        *(Row(f"blocking {name}", f"blocking client: {title}", "ms") for name, title in CALLS.items()),
    ],
)

if __name__ == "__main__":
    arguments = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
    print(json.dumps(asyncio.run(measure_async_client(*arguments)) | measure_blocking_client(*arguments)))
