"""Differential testing against a real etcd: runs random operations, and reports the shortest sequence that differs.

[ETCD=/path/to/etcd] python -m tests.kvcluster.differential.run --operations 200000 [--seed N] [--transport grpcio]
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import sys
import tempfile
from pathlib import Path
from typing import Any

from tests.kvcluster.differential.operations import Generator, Operation
from tests.kvcluster.differential.play import Player
from tests.kvcluster.differential.sides import Connection, connect, read_version, serving

LENGTH = 250
"""Operations of one sequence."""

SETTLE_S = 10.0
"""How long to wait for missing events before they count as a difference."""

CANCELED = ("canceled", None, "")

MAX_TRIES = 200
"""How often to try to shorten a sequence that differs."""


class Difference(AssertionError):
    """The servers have returned different results. The message contains the operations and the results."""


class Comparison:
    """Compares two servers. operations: how many have run."""

    def __init__(self, etcd: Connection, ours: Connection) -> None:
        self._connections = (etcd, ours)
        self._salt = 0
        self._version: tuple[int, ...] = ()
        self.operations = 0

    async def compare(self, seed: int, sequence: list[Operation]) -> str | None:
        """Runs a sequence and returns the first difference, or None. It can run several times, each time with a new prefix."""
        self._salt += 1
        players = [Player(connection, seed * 1000 + self._salt, self._version) for connection in self._connections]
        try:
            await asyncio.gather(*(player.begin() for player in players))
            for number, operation in enumerate(sequence):
                if operation.kind == "Compact":  # otherwise it might overtake a watcher on one server only
                    difference = await self._settle(players)
                    if difference is not None:
                        return difference
                theirs, ours = await asyncio.gather(*(player.play(operation) for player in players))
                self.operations += 1
                if theirs != ours:
                    return f"operation {number}: {operation}\n    etcd {theirs}\n    ours {ours}"
            return await self._settle(players)
        finally:
            await asyncio.gather(*(player.end() for player in players))

    async def _settle(self, players: list[Player]) -> str | None:
        """Waits until the watchers of both servers have received the same. Returns the difference if it remains."""
        await asyncio.gather(*(player.mark() for player in players))
        etcd, ours = players
        try:
            async with asyncio.timeout(SETTLE_S):
                while (difference := _watch_difference(etcd.watched(), ours.watched())) is not None:  # noqa: ASYNC110
                    await asyncio.sleep(0.02)
        except TimeoutError:
            return difference
        return None

    async def check(self, seed: int, length: int = LENGTH) -> None:
        """Runs the sequence of a seed. Raises Difference with the shortest sequence found."""
        self._version = await read_version(self._connections[0])
        sequence = Generator(seed, self._version).sequence(length)
        difference = await self.compare(seed, sequence)
        if difference is None:
            return
        shortest, difference = await self._shorten(seed, sequence, difference)
        lines = "\n".join(f"  {number:3d} {operation}" for number, operation in enumerate(shortest))
        raise Difference(f"seed {seed}, {len(shortest)} of {length} operations:\n{lines}\n{difference}")

    async def _shorten(self, seed: int, sequence: list[Operation], difference: str) -> tuple[list[Operation], str]:
        """Leaves out halves, quarters and so on, as long as the results still differ."""
        size, tries = len(sequence) // 2, 0
        while size and tries < MAX_TRIES:
            start = 0
            while start < len(sequence) and tries < MAX_TRIES:
                tries += 1
                shorter = sequence[:start] + sequence[start + size :]
                still = await self.compare(seed, shorter)
                if still is None:
                    start += size
                else:
                    sequence, difference = shorter, still
            size //= 2
        return sequence, difference


Watched = list[dict[int, list[Any]]]
"""The result of Player.watched."""


def _watch_difference(etcd: Watched, ours: Watched) -> str | None:
    for stream, (theirs, own) in enumerate(zip(etcd, ours, strict=True)):
        for id in sorted(theirs.keys() | own.keys()):
            left, right = _split_watches(theirs.get(id, [])), _split_watches(own.get(id, []))
            for number, (a, b) in enumerate(itertools.zip_longest(left, right, fillvalue=[])):
                is_cancelled = number < min(len(left), len(right)) - 1
                if not (_is_prefix(a, b) if is_cancelled else a == b):
                    at = next((i for i, (x, y) in enumerate(zip(a, b, strict=False)) if x != y), min(len(a), len(b)))
                    return (
                        f"watch {id} of stream {stream} received {len(a)} and {len(b)} events, different from {at} on\n"
                        f"    etcd {a[at : at + 2]}\n    ours {b[at : at + 2]}"
                    )
    return None


def _split_watches(events: list[Any]) -> list[list[Any]]:
    """Splits the events of a watch id into those of its watches. Clients can cancel a watch and use its id again."""
    watches: list[list[Any]] = [[]]
    for event in events:
        if event == CANCELED:
            watches.append([])
        else:
            watches[-1].append(event)
    return watches


def _is_prefix(a: list[Any], b: list[Any]) -> bool:
    count = min(len(a), len(b))
    return a[:count] == b[:count]


async def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--operations", type=int, default=200_000)
    parser.add_argument("--seed", type=int, help="only this one")
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--transport", choices=("native", "grpcio"), default="native")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        async with serving("etcd", Path(directory)) as etcd, serving(arguments.transport, Path(directory)) as ours:
            comparison = Comparison(await connect(etcd), await connect(ours))
            seed = arguments.seed or arguments.first_seed
            try:
                while comparison.operations < arguments.operations:
                    await comparison.check(seed)
                    if arguments.seed:
                        break
                    seed += 1
                    if seed % 50 == 0:
                        print(f"{comparison.operations} operations, seed {seed}", flush=True)
            except Difference as difference:
                print(difference)
                return 1
    print(f"{comparison.operations} operations, no difference")
    return 0


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
