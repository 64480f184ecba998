"""ComponentStatus (v1): the health of a control plane component. Deprecated, and never stored.

Upstream: pkg/registry/core/componentstatus.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.tables import NAME, column, table_of


def _condition(component: api.ComponentStatus) -> api.ComponentCondition | None:
    return next(
        (condition for condition in component.get("conditions") or () if condition.get("type") == "Healthy"), None
    )


def _health(component: api.ComponentStatus) -> str:
    condition = _condition(component)
    if condition is None:
        return "Unknown"
    return "Healthy" if condition.get("status") == "True" else "Unhealthy"


def _condition_field(field: Literal["message", "error"]) -> Callable[[api.ComponentStatus], str]:
    return lambda component: (_condition(component) or {}).get(field, "")


RESOURCE = declare(
    "v1 componentstatuses",
    api.ComponentStatus,
    table=table_of(
        NAME,
        column("Status", _health, description="Status of the component conditions"),
        column("Message", _condition_field("message"), description="Message of the component conditions"),
        column("Error", _condition_field("error"), description="Error of the component conditions"),
    ),
    deprecation="v1 ComponentStatus is deprecated in v1.19+",
)
