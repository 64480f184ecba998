"""What an exploration needs of a cluster. `LocalCluster.explore` provides it, in the layer above."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import Any, NamedTuple, Protocol, TypeVar

from apiserver.cluster.in_process import InProcessCluster
from kvcluster.support.process.loop_thread import Effect

Result = TypeVar("Result")
RESTART = "restart"
"""The method of the step that restarts the operator. The run executes it, and not the cluster."""


class Call(NamedTuple):
    """A call of one of the cluster's methods. `invoke` takes the keyword arguments, and must run in the cluster's loop."""

    method: str
    effect: Effect
    invoke: Callable[..., object]
    arguments: tuple[object, ...]
    options: dict[str, Any]

    def describe(self, result: object) -> str:
        """Describes a step, such as "apply site/blog and 2 more". `result` is None until it has returned."""
        if not isinstance(result, list):
            target = self.arguments[0] if self.arguments else self.options.get("reference")
            words = (self.method, target, self.options.get("label_selector"))
            return " ".join(word for word in words if isinstance(word, str) and "\n" not in word)
        from apiserver.diagnosis.verdicts import name_of  # noqa: PLC0415 - every fake cluster imports this module

        names = [name_of(obj, obj["kind"]) for obj in result] or ["nothing"]
        return f"{self.method} {names[0]}" + (f" and {len(names) - 1} more" if names[1:] else "")


Intercept = Callable[[Call], Awaitable[object]]
"""Executes a call of the scenario, in the cluster's event loop."""


class ClusterCopy(Protocol):
    """A copy of the user's cluster, with its own event loop."""

    @property
    def backend(self) -> InProcessCluster:
        """The cluster itself, for functions that `submit` runs. Its calls are not intercepted."""

    @property
    def commands(self) -> Any:
        """The coroutine functions behind `apply`, `patch` and the other steps. Their calls are not intercepted."""

    def submit(self, function: Callable[[], Awaitable[Result]]) -> Future[Result]:
        """Starts a coroutine function in the cluster's event loop."""

    def play(self, scenario: Callable[[Any], object], intercept: Intercept) -> None:
        """Calls a scenario with a new view of the cluster, all of whose calls go to `intercept`."""

    def start(self) -> None:
        """Starts the cluster. Its baseline is the state of the original."""

    def stop(self) -> None: ...
