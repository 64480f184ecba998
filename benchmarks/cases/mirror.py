"""What `client.mirror` costs its process, beside a plain paged range of the same keys."""

from __future__ import annotations

import asyncio
import gc
import json
import subprocess
import sys
import time

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.cases.transports import serve
from benchmarks.servers import python_with
from kvcluster import Client, PutOp, connect, prefix_end

PREFIX = b"config/"
VALUE = b"v" * 100
PAGE_KEYS = 1000
TXN_KEYS = 100


async def read_pages(client: Client) -> dict[bytes, bytes]:
    values: dict[bytes, bytes] = {}
    start, revision = PREFIX, 0
    while True:
        page = await client.range(start, prefix_end(PREFIX), limit=PAGE_KEYS, revision=revision)
        values.update({kv.key: kv.value for kv in page.kvs})
        if not page.more:
            return values
        start, revision = page.kvs[-1].key + b"\0", revision or page.revision


async def measure_client(endpoint: str, keys: int) -> Figures:
    figures = {}
    async with connect(endpoint) as client:
        for start in range(0, keys, TXN_KEYS):
            await client.txn(success=[PutOp(b"%s%d" % (PREFIX, start + n), VALUE) for n in range(TXN_KEYS)])

        gc.collect()
        before_s = time.process_time()
        values = await read_pages(client)
        figures["range"] = (time.process_time() - before_s) * 1000

        gc.collect()
        before_s = time.process_time()
        async with client.mirror(PREFIX) as mirror:
            figures["mirror"] = (time.process_time() - before_s) * 1000
            if mirror != values or len(values) != keys:
                raise RuntimeError(f"the mirror has {len(mirror)} of {keys} keys")
    return figures | {"ratio": figures["mirror"] / figures["range"]}


def measure(side: Side) -> Figures:
    assert side.packages is not None
    with serve(side.packages, "native") as server:
        keys = 200 if side.is_quick else 100_000
        command = [*python_with(side.packages), __file__, server.endpoints[0], str(keys)]
        figures: Figures = json.loads(subprocess.check_output(command))
    return figures


CASE = Case(
    "mirror",
    "What does it cost to load a mirror?",
    measure,
    describe_peer=None,
    rows=[
        Row("mirror", "a mirror of 100,000 keys", "ms"),
        Row("range", "the same keys in pages of 1,000", "ms"),
        Row("ratio", "the ratio of these costs", "×"),
    ],
)

if __name__ == "__main__":
    print(json.dumps(asyncio.run(measure_client(sys.argv[1], int(sys.argv[2])))))
