"""Records the responses of a real API server: python -m tests.apiserver.server.crd_cases.record KUBECONFIG FILE [TEXT]

It rewrites the cases of FILE whose names contain TEXT. A new case needs no `crd_status`, `status` or `expect`.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from apiserver.client import HttpTransport, load_kubeconfig
from tests.apiserver.server.crd_cases import cases
from tests.apiserver.server.crd_cases.player import Player

CONCURRENT_CRDS = 16
"""kube-apiserver delays each create by 2 s while a CRD is new."""
PAUSE_S = 0.5


async def main(kubeconfig: str, file: str, text: str = "") -> None:
    transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
    player, slots = Player(transport, PAUSE_S), asyncio.Semaphore(CONCURRENT_CRDS)

    async def record(group: list[cases.Case]) -> None:
        async with slots, player.installed(group[0].get("crd")) as created:
            for case in group:
                await player.record(case, created)

    loaded = cases.load(Path(file))
    try:
        await asyncio.gather(*map(record, cases.by_crd(case for case in loaded if text in case["name"])))
    finally:
        await transport.close()
    cases.save(Path(file), loaded)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
