"""The decorators that declare a case for test_faults.py: a scenario with a fault, and how its cluster must end.

    @with_effect(Pods.fail, time="manual")                       # the cluster's block ends without an error
    def a_container_exits(kube): ...

    @without_effect(Pods.fail, "no container", time="manual")    # it ends with an UnusedFaultError that has this pattern
    def the_test_ends_first(kube): ...

    @rejected(Cluster.partition, "members=3")                    # the call itself raises
    def there_is_one_member(etcd): ...

The keyword arguments are those of the cluster. The name of the scenario's parameter chooses it: `kube` or `etcd`.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Any, NamedTuple


class Outcome(Enum):
    PASSES = "passes"
    IS_UNUSED = "is unused"
    IS_REJECTED = "is rejected"


class Case(NamedTuple):
    method: Callable[..., object]
    outcome: Outcome
    pattern: str
    scenario: Callable[..., None]
    arguments: dict[str, Any]

    @property
    def name(self) -> str:
        return f"{self.method.__qualname__}-{self.scenario.__name__}"


CASES: list[Case] = []


def with_effect[Scenario: Callable[..., None]](
    method: Callable[..., object], **arguments: Any
) -> Callable[[Scenario], Scenario]:
    return _declare(method, Outcome.PASSES, "", arguments)


def without_effect[Scenario: Callable[..., None]](
    method: Callable[..., object], pattern: str, **arguments: Any
) -> Callable[[Scenario], Scenario]:
    return _declare(method, Outcome.IS_UNUSED, pattern, arguments)


def rejected[Scenario: Callable[..., None]](
    method: Callable[..., object], pattern: str, **arguments: Any
) -> Callable[[Scenario], Scenario]:
    return _declare(method, Outcome.IS_REJECTED, pattern, arguments)


def _declare[Scenario: Callable[..., None]](
    method: Callable[..., object], outcome: Outcome, pattern: str, arguments: dict[str, Any]
) -> Callable[[Scenario], Scenario]:
    def add(scenario: Scenario) -> Scenario:
        CASES.append(Case(method, outcome, pattern, scenario, arguments))
        return scenario

    return add
