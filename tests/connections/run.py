"""Plays the plan of one round."""

from __future__ import annotations

import asyncio
import logging
import shutil
import tempfile
import traceback
from contextlib import AsyncExitStack
from pathlib import Path

from tests.connections.kubernetes import run_kubernetes_round
from tests.connections.lasting import run_lasting_round
from tests.connections.plan import LastingPlan, Plan, StorePlan
from tests.connections.processes import ProcessHost
from tests.connections.rounds import Host, Round
from tests.connections.store import StoreRound
from tests.histories.processes import Binaries, write_certificates
from tests.simulation import Violation


async def run_round(plan: Plan, host: Host) -> Round:
    """Returns the finished round with its measurements. Raises Violation."""
    write_certificates(host.directory)
    async with AsyncExitStack() as stack:
        round = Round(host, stack)
        if isinstance(plan, StorePlan):
            await StoreRound(round, plan).run()
        elif isinstance(plan, LastingPlan):
            await run_lasting_round(round, plan)
        else:
            await run_kubernetes_round(round, plan)
    return round


def run_and_report(seed: int, plan: Plan, binaries: Binaries, etcdctl: str | None) -> bool:
    """Plays a round on processes, prints its result, and returns whether it passed. If not, its files are kept."""
    logging.basicConfig(level=logging.ERROR)  # the clients warn of each fault
    directory = Path(tempfile.mkdtemp(prefix=f"connections-{seed}-"))
    try:
        round = asyncio.run(run_round(plan, ProcessHost(directory, binaries, etcdctl)))
    except Exception as error:
        problem = str(error) if isinstance(error, Violation) else traceback.format_exc()
        print(f"seed {seed}: {plan}\n    FAILED: {problem} (logs in {directory})", flush=True)
        return False
    print(f"seed {seed}: {plan}\n    passed: {round}", flush=True)
    shutil.rmtree(directory)
    return True
