"""Runs the user's scenario in a thread, with a view of the cluster that reports each call to the run."""

from __future__ import annotations

import copy
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from apiserver.diagnosis.readiness import name_of

Kube: TypeAlias = Any
"""A `LocalCluster`. Its module imports this package, so the class cannot be imported here."""
Scenario = Callable[[Kube], object]

STEPS = ("apply", "create", "patch", "set_status", "scale", "delete")
WAITS = ("wait", "delete")
READS = ("get", "list", "logs", "events", "dump", "why", "settle")

_environment_lock = threading.RLock()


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


def _build_view(cluster: Kube, intercept: Callable[[Call], Awaitable[Any]]) -> Kube:
    """Returns the cluster that a scenario receives."""

    def call_in_loop(function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        call = Call(function.__name__, partial(function, *arguments), arguments[1:], options)
        return cluster._convert(function, cluster._thread.run(intercept, call))

    @contextmanager
    def env(**options: Any) -> Iterator[Path]:
        with _environment_lock, cluster.env(**options) as path:  # all runs share os.environ
            yield path

    _ = cluster.kubeconfig_path  # the cluster owns the file, and removes it
    view = copy.copy(cluster)
    view._call, view.env = call_in_loop, env
    return view


def start_scenario(
    scenario: Scenario, cluster: Kube, intercept: Callable[[Call], Awaitable[Any]]
) -> Future[BaseException | None]:
    """Starts a scenario. The future receives its error, or None. `intercept` executes its calls in the cluster's loop."""
    outcome: Future[BaseException | None] = Future()

    def run() -> None:
        try:
            scenario(_build_view(cluster, intercept))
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
