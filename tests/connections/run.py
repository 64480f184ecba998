"""Plays the plan of one round."""

from __future__ import annotations

from contextlib import AsyncExitStack

from tests.connections.kubernetes import run_kubernetes_round
from tests.connections.lasting import run_lasting_round
from tests.connections.plan import LastingPlan, Plan, StorePlan
from tests.connections.rounds import Host, Round
from tests.connections.store import StoreRound
from tests.histories.processes import write_certificates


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
