"""Runs the user's scenario in a thread, with a view of the cluster that reports each call to the run."""

from __future__ import annotations

import threading
import traceback
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, NamedTuple, Protocol

from apiserver.cluster.aio import AsyncLocalCluster
from apiserver.diagnosis.verdicts import name_of
from kvcluster.process.loop_thread import LoopThread

Scenario = Callable[[Any], object]
"""A function that takes a `LocalCluster`."""

STEPS = ("apply", "create", "patch", "set_status", "scale", "delete")
WAITS = ("wait", "delete")
READS = ("get", "list", "logs", "events", "dump", "why", "settle")


class Kube(Protocol):
    """What an exploration uses of a `LocalCluster`. Its module imports this package, so the class is not imported here."""

    _inner: AsyncLocalCluster
    _thread: LoopThread
    _options: dict[str, Any]

    def start(self) -> None: ...

    def stop(self) -> None: ...

    def _check_started(self) -> None: ...

    def _with_options(self, **changes: Any) -> Kube: ...

    def _with_interceptor(self, interceptor: Callable[..., Any]) -> Kube: ...


class Call(NamedTuple):
    """A call of one of the cluster's methods. `invoke` takes the keyword arguments, and must run in the cluster's loop."""

    method: str
    invoke: Callable[..., Any]
    arguments: tuple[Any, ...]
    options: dict[str, Any]

    def describe(self, result: Any) -> str:
        """Describes a step that has returned, such as "apply site/blog and 2 more"."""
        if not isinstance(result, list):
            return f"{self.method} {self.arguments[0] if self.arguments else self.options['reference']}"
        names = [name_of(obj, obj["kind"]) for obj in result] or ["nothing"]
        return f"{self.method} {names[0]}" + (f" and {len(names) - 1} more" if names[1:] else "")


def start_scenario(
    scenario: Scenario, cluster: Kube, intercept: Callable[[Call], Awaitable[Any]]
) -> Future[BaseException | None]:
    """Starts a scenario. The future receives its error, or None. `intercept` executes its calls in the cluster's loop."""
    outcome: Future[BaseException | None] = Future()

    def forward(function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        return intercept(Call(function.__name__, partial(function, *arguments), arguments[1:], options))

    def run() -> None:
        try:
            scenario(cluster._with_interceptor(forward))
        except BaseException as error:  # pytest.fail does not raise an Exception
            outcome.set_result(error)
        else:
            outcome.set_result(None)

    threading.Thread(target=run, name="scenario", daemon=True).start()
    return outcome


def describe_error(error: BaseException) -> str:
    """Describes the error of a scenario in one line. A bare `assert` is described by its source."""
    message = str(error).strip().partition("\n")[0] or traceback.extract_tb(error.__traceback__)[-1].line
    return f"{type(error).__name__}: {message}"
