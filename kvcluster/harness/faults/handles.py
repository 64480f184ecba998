"""The handles of injected faults and of request logs, which the store and the fake Kubernetes cluster share.

A handle stands for an object in the cluster's event loop. An asynchronous handle has that object and the AsyncCaller of its
cluster. A blocking handle has the asynchronous handle and the BlockingCaller (kvcluster/harness/callers.py).
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import Any, Protocol, Self

from kvcluster.harness.callers import AsyncCaller, BlockingCaller, in_cluster_loop, must_be_awaited
from kvcluster.harness.faults.rules import FaultRule
from kvcluster.harness.reprs import format_repr
from kvcluster.support.configuration.argument_types import checked
from kvcluster.virtual_time.wait_limits import REQUEST_WAIT_S


class EndingRule(Protocol):
    """A rule that is in effect until it ends: a FaultRule, or a rule for simulated pods."""

    is_over: bool

    def stop(self) -> None:
        """Ends the rule without a check."""

    def __exit__(self, error_type: object, *_: object) -> None: ...


class AsyncRuleHandle:
    """What `AsyncFault` and the `AsyncRule` of simulated pods have in common.

    Args:
        caller: The caller of the cluster.
        find_rule: Returns the rule. A reset replaces the rules of the baseline.
    """

    def __init__(self, caller: AsyncCaller, find_rule: Callable[[], EndingRule]) -> None:
        self._caller = caller
        self._find_rule = find_rule

    def __repr__(self) -> str:
        return repr(self._find_rule())

    @property
    def is_over(self) -> bool:
        """Whether the fault or the pod rule has expired, or was ended."""
        return self._find_rule().is_over

    @must_be_awaited
    async def end(self) -> None:
        """Ends the fault or the pod rule, and releases the requests, events or pods that it holds. This method is idempotent.

        Raises:
            UnusedFaultError: It has had no effect, and is not optional. While another exception is being handled, as in
                a `finally` clause, this is left for the end of the test.
        """
        await self.__aexit__(*sys.exc_info())

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, error_type: object, *_: object) -> None:
        if self._has_ended_with_cluster:
            self._find_rule().__exit__(error_type)
        else:
            await self._end_rule(error_type)

    @property
    def _has_ended_with_cluster(self) -> bool:
        """Whether the rule is over and the cluster's thread is gone. The check of the rule's effect needs no event loop."""
        thread = self._caller.thread
        return thread is not None and not thread.is_running and self.is_over

    @in_cluster_loop
    async def _end_rule(self, error_type: object) -> None:
        self._find_rule().__exit__(error_type)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        """A plain `with` cannot wait for a cluster in another thread. So the end of the test checks the rule's effect."""
        thread = self._caller.thread
        if thread is None or thread.is_current:
            self._find_rule().__exit__(error_type)
        elif thread.is_running:
            # `submit` would first let the cluster come to rest, and the rule could hit a request that follows the block.
            thread.start().call_soon_threadsafe(lambda: self._find_rule().stop())


class RuleHandle:
    """The blocking form of `AsyncRuleHandle`."""

    def __init__(self, caller: BlockingCaller, rule: AsyncRuleHandle) -> None:
        self._caller = caller
        self._rule = rule

    def __repr__(self) -> str:
        return repr(self._rule)

    @property
    def is_over(self) -> bool:
        """Whether the fault or the pod rule has expired, or was ended."""
        return self._rule.is_over

    @checked
    def end(self) -> None:
        """Ends the fault or the pod rule, and releases the requests, events or pods that it holds. This method is idempotent.

        Raises:
            UnusedFaultError: It has had no effect, and is not optional. While another exception is being handled, as in
                a `finally` clause, this is left for the end of the test.
        """
        self.__exit__(*sys.exc_info())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if self._rule._has_ended_with_cluster:
            self._rule._find_rule().__exit__(error_type)
        else:
            self._caller.call(self._rule.__aexit__, error_type)


class AsyncFault(AsyncRuleHandle):
    """The asynchronous form of `Fault`, as returned by `fail` and the other faults of an asynchronous cluster.

    Example:

        async with await kube.aio.fail(verb="create", resource="jobs", status=500, optional=True) as fault:
            ...  # run the code under test
        print(fault.hits)
    """

    def __init__(self, caller: AsyncCaller, rule: FaultRule[Any]) -> None:
        super().__init__(caller, lambda: rule.current)
        self._first = rule

    @in_cluster_loop
    async def _end_rule(self, error_type: object) -> None:
        rule = self._first.current
        rule.__exit__(error_type)
        await rule.wait_late_effects()

    @property
    def hits(self) -> int:
        """The number of requests that the fault has affected (docs/faults.md). For delayed watches, it counts events."""
        return self._first.current.hits

    @in_cluster_loop
    async def wait(self, hits: int = 1, timeout_s: float = REQUEST_WAIT_S) -> None:
        """Waits until the fault has taken effect, for example until a request hangs. See `Fault.wait`."""
        await self._first.current.wait(hits, timeout_s)


class Fault(RuleHandle):
    """An injected fault, as returned by `fail`, `delay`, `hang` and other methods of the fixtures `kube` and `etcd`.

    Use it to limit the fault to a `with` block, or to wait until the code under test has hit it. Without a block, the
    fault lasts until `end` is called. A fault that ends without a hit raises `UnusedFaultError`, unless it is optional.

    Example:

        with kube.fail(verb="create", resource="jobs", status=500, optional=True) as fault:
            ...  # run the code under test
        print(fault.hits)
    """

    _rule: AsyncFault

    @property
    def hits(self) -> int:
        """The number of requests that the fault has affected (docs/faults.md). For delayed watches, it counts events."""
        return self._rule.hits

    @checked
    def wait(self, hits: int = 1, timeout_s: float = REQUEST_WAIT_S) -> None:
        """Waits until the fault has taken effect, for example until a request hangs.

        Args:
            hits: The number of hits to wait for, counted from the start of the rule.
            timeout_s: The timeout, in seconds of real time.

        Raises:
            TimeoutError: The rule had too few hits within the timeout.
        """
        self._caller.call(self._rule.wait, hits, timeout_s)


class Log[Entry](Protocol):
    """A request log. `str` formats its most recent requests. Any thread may call `str` and these methods."""

    @property
    def summary(self) -> str: ...

    def __iter__(self) -> Iterator[Entry]: ...

    def __len__(self) -> int: ...

    def __bool__(self) -> bool: ...


class AsyncLogHandle[Entry]:
    """The special methods of the handle of a request log. They cannot be awaited, so they read the log from the caller's thread.

    Args:
        caller: The caller of the cluster.
        find_log: Returns the log. A restore may replace it.
    """

    def __init__(self, caller: AsyncCaller, find_log: Callable[[], Log[Entry]]) -> None:
        self._caller = caller
        self._find_log = find_log

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._find_log())

    def __len__(self) -> int:
        return len(self._find_log())

    def __bool__(self) -> bool:
        return bool(self._find_log())

    def __str__(self) -> str:
        return str(self._find_log())

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._find_log().summary)


class LogHandle[Entry]:
    """The blocking form of `AsyncLogHandle`."""

    def __init__(self, caller: BlockingCaller, requests: AsyncLogHandle[Entry]) -> None:
        self._caller = caller
        self._requests = requests

    def __iter__(self) -> Iterator[Entry]:
        return self._caller.read(iter, self._requests)

    def __len__(self) -> int:
        return self._caller.read(len, self._requests)

    def __bool__(self) -> bool:
        return self._caller.read(bool, self._requests)

    def __str__(self) -> str:
        return self._caller.read(str, self._requests)

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._requests._find_log().summary)
