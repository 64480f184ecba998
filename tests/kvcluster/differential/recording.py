"""What etcd 3.7 responds to a few sequences of operations, and the types of its metrics. The tests install an older etcd.

    ETCD=/path/to/etcd python -m tests.kvcluster.differential.recording

A result is recorded as its error, or else as a checksum. To see both sides of a difference, run run.py with that etcd.
"""

from __future__ import annotations

import asyncio
import json
import re
import tempfile
import zlib
from pathlib import Path
from typing import Any

import aiohttp

from tests.kvcluster.differential.operations import END, NEWEST, Generator, Key, Operation
from tests.kvcluster.differential.play import Player
from tests.kvcluster.differential.sides import connect, read_version, serving

RECORDING = Path(__file__).with_suffix(".json")
SEEDS, LENGTH = (1, 5), 200

_FUTURE = {"request_range": {"key": Key(b"a"), "revision": 1 << 40}}
_NO_LEASE = {"request_put": {"key": Key(b"b"), "lease": 99}}
_NO_KEY = {"request_put": {"key": Key(b"c"), "ignore_value": True}}
_NEITHER = {"key": Key(b"c"), "ignore_value": True, "lease": 99}
_KEYS_ONLY = {"key": Key(b"a"), "range_end": END, "keys_only": True}
RARE_OPERATIONS = [
    Operation("LeaseGrant", {"ID": 1, "TTL": 1000}),
    Operation("Put", {"key": Key(b"a"), "value": b"1", "lease": 1}),
    *(Operation("Range", {**_KEYS_ONLY, "sort_target": target}) for target in range(5)),
    Operation("Txn", {"success": [{"request_range": _KEYS_ONLY}]}),
    Operation("Txn", {"success": [{"request_range": {**_KEYS_ONLY, "sort_target": 4}}]}),
    Operation("Put", _NEITHER),
    Operation("Txn", {"success": [{"request_put": _NEITHER}]}),
    Operation("Txn", {"success": [_FUTURE, _NO_LEASE]}),
    Operation("Txn", {"success": [_NO_LEASE, _FUTURE]}),
    Operation("Txn", {"success": [_NO_KEY, _NO_LEASE]}),
    Operation("Txn", {"success": [{"request_txn": {"success": [_FUTURE]}}, _NO_KEY]}),
]
"""The operations in which 3.7 differs from earlier versions. A short random sequence has few of them."""


def list_sequences() -> list[list[Operation]]:
    return [RARE_OPERATIONS, *(Generator(seed, NEWEST).sequence(LENGTH) for seed in SEEDS)]


async def play_sequences(port: int) -> list[Any]:
    """Returns the result of each operation of `list_sequences`."""
    connection = await connect(port)
    results: list[Any] = []
    for number, sequence in enumerate(list_sequences(), 1):
        player = Player(connection, number, NEWEST)
        await player.begin()
        for operation in sequence:
            if operation.kind == "Compact":  # otherwise it might overtake a watcher
                await player.mark()
            result = await player.play(operation)
            is_error = isinstance(result, tuple) and isinstance(result[0], int)
            results.append(f"{result[0]}: {result[1]}" if is_error else zlib.crc32(repr(result).encode()))
        await player.end()
    connection.close()
    return results


async def read_metric_types(port: int) -> dict[str, str]:
    (await connect(port)).close()
    async with aiohttp.ClientSession() as session, session.get(f"http://127.0.0.1:{port}/metrics") as response:
        return dict(re.findall(r"^# TYPE (\S+) (\S+)", await response.text(), re.MULTILINE))


async def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        async with serving("etcd", Path(directory)) as port:
            version = await read_version(connection := await connect(port))
            connection.close()
            assert version >= NEWEST, f"set ETCD to a newer etcd than {version}"
            types = {name: kind for name, kind in (await read_metric_types(port)).items() if not name.startswith("go_")}
            recording = {"version": version, "metrics": types, "results": await play_sequences(port)}
    RECORDING.write_text(json.dumps(recording, indent=0) + "\n")


if __name__ == "__main__":
    asyncio.run(main())
