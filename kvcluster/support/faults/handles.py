"""The blocking forms of fault injection, for `Cluster` and `LocalCluster`. They can be used from any thread."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterator
from typing import Any, Generic, TypeVar

from kvcluster.support.faults.rules import FaultRule, FaultRules
from kvcluster.support.process.loop_thread import Handle, LoopThread, SyncFacade, blocking

Entry = TypeVar("Entry")


class Fault(Handle):
    """An injected fault, as returned by `fail`, `delay`, `hang` and other methods of the fixtures `kube` and `etcd`.

    Use it to limit the fault to a `with` block, or to wait until the code under test has hit it. Without a block, the
    fault lasts until `end` is called. A fault that ends without a hit raises `UnusedFaultError`, unless it is optional.

    Example:

        with kube.fail(verb="create", resource="jobs", status=500, optional=True) as fault:
            ...  # run the code under test
        print(fault.hits)
    """

    def __init__(self, thread: LoopThread, inner: FaultRule[Any]) -> None:
        self._thread = thread
        self._first = inner

    @property
    def _inner(self) -> FaultRule[Any]:
        return self._first.current

    @property
    def hits(self) -> int:
        """The number of requests that the fault has affected. For delayed watches, it counts events."""
        return self._inner.hits

    @property
    def is_over(self) -> bool:
        """Whether the fault has expired or was removed with `end`."""
        return self._inner.is_over

    wait = blocking(FaultRule.wait)

    def end(self) -> None:
        """Ends the fault, and releases the requests or events that it holds. This method is idempotent.

        Raises:
            UnusedFaultError: The fault has had no effect, and is not optional. While another exception is being
                handled, as in a `finally` clause, this is left for the end of the test.
        """
        self.__exit__(*sys.exc_info())


class LogHandle(Handle, Generic[Entry]):
    """The base class of the handles for request logs."""

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._call(list, self._inner))

    def __len__(self) -> int:
        return int(self._call(len, self._inner))


class FacadeWithFaults(SyncFacade[Any]):
    """The base class of clusters with faults. A `with` block that exits normally checks that each had an effect."""

    def _find_fault_rules(self) -> FaultRules | None:
        """Runs in the thread, and returns the rules of the cluster, if it has any."""
        raise NotImplementedError

    def __exit__(self, *error: object) -> None:
        try:
            if not any(error):
                with_fault_rules(self, FaultRules.check)
        finally:
            self.stop()

    async def __aexit__(self, *error: object) -> None:
        await asyncio.to_thread(self.__exit__, *error)


def with_fault_rules(cluster: FacadeWithFaults, function: Callable[[FaultRules], object]) -> None:
    """Calls a function with the rules of a cluster: in its thread, or here if the cluster was stopped."""

    def call() -> None:
        if (rules := cluster._find_fault_rules()) is not None:
            function(rules)

    if cluster._thread.is_running:
        cluster._thread.run(call)
    else:
        call()
