"""Differential testing of built-in kinds: records generated requests on kube-apiserver, and replays them on our server.

python -m tests.apiserver.differential.kinds.run [--requests 100000] [--seed N]     both steps
python -m tests.apiserver.differential.kinds.run --record FILE                      only the first
python -m tests.apiserver.differential.kinds.run --replay FILE --only 'apps/|/pods/'  only the second, without kube-apiserver
python -m tests.apiserver.differential.kinds.run --replay FILE --only /pods/48$ --steps   one scenario, with all its requests

`python tools/binaries kube-apiserver kubectl` installs the real server. Ours runs in this process, with the same version.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
from pathlib import Path

from apiserver.client import Transport
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.apiserver.differential import recordings
from tests.apiserver.differential.kinds.api import discover
from tests.apiserver.differential.kinds.comparison import Comparison
from tests.apiserver.differential.kinds.coverage import FieldCoverage
from tests.apiserver.differential.kinds.recorder import Recorded, record
from tests.apiserver.differential.kinds.servers import real_server, with_our_server
from tests.apiserver.differential.versions import comparing

SCENARIOS_PER_WRITE = 100


async def record_file(path: Path, seed: int, requests: int, only: str) -> None:
    recordings.save(path, [])
    pending, recorded = [], 0
    async with real_server(seed) as transport:
        api = await discover(transport)
        coverage = FieldCoverage(api)
        async for scenario in record(transport, api, seed, only):
            pending.append(scenario)
            coverage.add(scenario)
            recorded += len(scenario.steps)
            if recorded >= requests or len(pending) == SCENARIOS_PER_WRITE:
                recordings.save(path, pending, append=True, preset=2)
                pending = []
                print(f"recorded {recorded:,} requests", flush=True)
            if recorded >= requests:
                break
    print(coverage)


def replay_file(path: Path, only: str = "", requests: int = sys.maxsize, *, prints_steps: bool = False) -> Comparison:
    async def replay(transport: Transport, clock: VirtualClock) -> Comparison:
        comparison = Comparison(transport, clock)
        for scenario in map(Recorded.from_row, recordings.load(path, only)):
            responses = await comparison.replay(scenario)
            for at, ((request, real), ours) in (
                enumerate(zip(scenario.steps, responses, strict=False)) if prints_steps else ()
            ):
                print(f"{scenario.id} step {at}: {json.dumps(request)}\n  real {json.dumps(real)}")
                print("  ours is equal" if ours == real else f"  ours {json.dumps(ours)}")
            if comparison.requests >= requests:
                break
        return comparison

    with comparing(recordings.version_of(path)):
        return with_our_server(Recorded.from_row(next(recordings.load(path))).seed, replay)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--requests", type=int, default=100_000, help="number of requests")
    parser.add_argument("--seed", type=int, default=1, help="with an even seed, the cluster is dual-stack")
    parser.add_argument("--only", default="", help="regular expression for scenarios, such as apps/v1/deployments/48")
    parser.add_argument("--record", type=Path, metavar="FILE")
    parser.add_argument("--replay", type=Path, metavar="FILE")
    parser.add_argument("--steps", action="store_true", help="print every request with both responses")
    parser.add_argument(
        "--width", type=int, default=400, help="characters in a line of an example; 0 leaves the examples out"
    )
    arguments = parser.parse_args()
    recordings.select_version(arguments.replay)
    with tempfile.TemporaryDirectory() as directory:
        path = arguments.replay or arguments.record or Path(directory) / "recording.jsonl.xz"
        if not arguments.replay:
            asyncio.run(record_file(path, arguments.seed, arguments.requests, arguments.only))
        if arguments.record:
            return 0
        comparison = replay_file(path, arguments.only, arguments.requests, prints_steps=arguments.steps)
    print(*comparison.report(arguments.width), sep="\n")
    return 1 if comparison.findings else 0


if __name__ == "__main__":
    sys.exit(main())
