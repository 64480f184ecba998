"""Finds the driver of a protocol, and runs its set-up and its cleanup in the coordinator."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import secrets
from collections.abc import AsyncIterator
from dataclasses import replace

from kvcluster.bench.driver import Driver, DriverContext
from kvcluster.bench.engine.clients import explain_excess_writes
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan, PlanError
from kvcluster.support.concurrency.tasks import Nursery

DRIVERS = {"etcd": "kvcluster.bench.etcd.driver", "kubernetes": "apiserver.load.driver"}
"""The module with `make_driver(context)` for each protocol. It is loaded by name: `kvcluster` never imports `apiserver`."""


def make_driver(context: DriverContext) -> Driver:
    """Returns a new driver for the protocol of the context's model."""
    driver: Driver = importlib.import_module(DRIVERS[context.model.protocol]).make_driver(context)
    return driver


def make_idle_driver(plan: Plan) -> Driver:
    """Returns a driver for the coordinator, which generates no load and so has nothing to count."""

    def ignore(*arguments: object) -> None:
        pass

    return make_driver(
        DriverContext(
            plan=plan,
            model=plan.build_model(),
            run_id=plan.run_id,
            fail=ignore,
            interrupt=ignore,
            count=ignore,
            member_failed=ignore,
        )
    )


@contextlib.asynccontextmanager
async def prepared(plan: Plan) -> AsyncIterator[Plan]:
    """Sets up a watch test, yields its plan with a new `run_id`, and cleans up. Other plans are yielded as they are.

    A cancellation does not interrupt the cleanup. Raises LoadError, or PlanError if the plan has too many writes.
    """
    if plan.workload not in WATCH_WORKLOADS:
        yield plan
        return
    if excess := explain_excess_writes(plan):
        raise PlanError(excess)
    plan = replace(plan, run_id=secrets.token_hex(8))
    driver = make_idle_driver(plan)
    try:
        await driver.set_up()
        try:
            yield plan
        finally:
            async with Nursery() as nursery:
                cleanup = nursery.start(driver.clean_up(), "cleanup")
                try:
                    await asyncio.shield(cleanup)
                except asyncio.CancelledError:
                    await cleanup
                    raise
    finally:
        await driver.close()
