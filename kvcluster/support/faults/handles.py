"""The blocking forms of fault injection, for `Cluster` and `LocalCluster`. They can be used from any thread."""

from __future__ import annotations

import os
import sys
import warnings
from collections.abc import Callable, Iterator
from typing import Any, Generic, TypeVar

from kvcluster.support.faults.rules import FaultRule, FaultRules
from kvcluster.support.process.loop_thread import BlockHandle, Handle, LoopThread, SyncFacade, blocking
from kvcluster.support.reprs import format_repr

Entry = TypeVar("Entry")


class Fault(BlockHandle):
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
        return iter(self._read(list))

    def __len__(self) -> int:
        return self._read(len)

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._inner.summary)


def with_fault_rules(cluster: SyncFacade, function: Callable[[FaultRules], object]) -> None:
    """Calls a function with the fault rules of a cluster: in the cluster's thread, or in this one after `stop`.

    It does nothing if the facade's inner object has no `_fault_rules`, or if they are None.
    """

    def call() -> None:
        rules = getattr(cluster._inner, "_fault_rules", None)
        if rules is not None:
            function(rules)

    if cluster._thread.is_running:
        cluster._thread.run(call)
    else:
        call()


def take_unstarted_calls(cluster: SyncFacade) -> list[str]:
    """Returns a message for each call whose result was never entered or awaited, and forgets these calls."""
    return cluster._thread.unstarted_calls.take_messages()


def check_faults_and_stop(cluster: SyncFacade, error: object) -> None:
    """Ends the `with` block of a cluster. `error` is the exception that leaves the block, or None.

    Raises:
        UnusedFaultError: The block has ended normally, but a fault has had no effect.
        AssertionError: The block has ended normally, but the result of a call was never entered or awaited, or a
            check has failed in a callback.
    """
    failed_checks = cluster._thread.failed_checks
    try:
        # After an exception, a fault is probably unused only because the block has ended early.
        if error is None:
            failed_checks.check()
            cluster._thread.unstarted_calls.check()
            with_fault_rules(cluster, FaultRules.check)
            # The pytest plugin handles the clusters of fixtures, whose blocks end in the teardown.
            if os.environ.get("PYTEST_CURRENT_TEST", "").endswith("(call)"):
                issue_warnings(cluster)
        elif isinstance(error, BaseException):
            failed_checks.add_to(error)
            failed_checks.waive()  # a callback that fails again during `stop` must not replace the error
    except BaseException:
        failed_checks.waive()
        raise
    finally:
        cluster.stop()


def issue_warnings(cluster: SyncFacade) -> None:
    """Issues the warnings of a cluster for a test that has passed."""
    for warning in cluster._take_warnings():
        warnings.warn(warning, stacklevel=1)
