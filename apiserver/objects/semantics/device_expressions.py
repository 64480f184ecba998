"""Compiles and evaluates the CEL device selectors of DRA. The variable `device` has these fields:

    driver                      the name of the driver
    attributes[domain].name     a string, an integer, a boolean, or a version with the functions of `semver`
    capacity[domain].name       a quantity
    allowMultipleAllocations    a boolean

Unqualified names are in the driver's domain. A domain that a device does not have is an empty map.

Upstream: dynamic-resource-allocation/cel/compile.go.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from apiserver.objects import api
from apiserver.objects.meta import Object
from apiserver.objects.meta.cel import (
    ANY,
    BIND,
    DYN,
    Budget,
    CelType,
    CompileError,
    CostError,
    EvaluationError,
    Program,
    Quantity,
    Semver,
    StructType,
    build_program,
    check_types,
    class_type,
    estimate_cost,
    find_size,
)

MAX_DEVICE_NAMES = 32
"""Maximum number of attributes and capacities of a device."""
MAX_VALUES = 4096
"""Cache size for parsed versions, and for parsed quantities.

Devices of one model repeat the same few values; an evicted one is parsed again.
"""


def _names(of: CelType) -> CelType:
    """Returns the CEL type of a map by domain and name."""
    inner = CelType("map", CelType("string", size=32), of, size=MAX_DEVICE_NAMES)
    return CelType("map", CelType("string", size=63), inner, size=MAX_DEVICE_NAMES)


_DEVICE = StructType(
    "kubernetes.DRADevice",
    {
        "driver": CelType("string", size=63),
        "attributes": _names(CelType(ANY.name, size=64)),
        "capacity": _names(CelType("kubernetes.Quantity")),
        "allowMultipleAllocations": CelType("bool", size=1),
    },
)
_VARIABLES = {"device": _DEVICE, BIND: DYN}


class _Domains(dict[str, dict[str, Any]]):
    """Values by domain and name. Other domains are empty."""

    def __missing__(self, domain: str) -> dict[str, Any]:
        return {}


@lru_cache(MAX_VALUES)
def _version(text: str) -> Semver:
    return Semver(text)


@lru_cache(MAX_VALUES)
def _quantity(value: Any) -> Quantity:
    return Quantity.parse(str(value))


def _by_domain(driver: str, values: Object, convert: Callable[[Object], Any]) -> _Domains:
    by_domain = _Domains()
    for name, value in values.items():
        domain, slash, local = name.partition("/")
        if not slash:
            domain, local = driver, name
        if domain not in by_domain:
            by_domain[domain] = {}
        try:
            by_domain[domain][local] = convert(value)
        except ValueError as error:
            raise ValueError(f"attribute {name}: {error}") from None
    return by_domain


def _attribute(value: Object) -> Any:
    for kind, content in value.items():
        if kind == "version":
            return _version(content)
        if kind in ("string", "int", "bool"):
            return content
    raise ValueError("unsupported attribute value")


def _capacity(value: Object) -> Quantity:
    return _quantity(value["value"])


class CompiledSelector:
    """A compiled CEL DeviceSelector."""

    __slots__ = ("_compiled", "_max_cost", "cost")

    def __init__(self, compiled: Program, cost: float, max_cost: int) -> None:
        self._compiled = compiled
        self._max_cost = max_cost
        self.cost = cost

    def matches(self, driver: str, device: api.Device) -> bool:
        values = {
            "driver": driver,
            "attributes": _by_domain(driver, device.get("attributes") or {}, _attribute),
            "capacity": _by_domain(driver, device.get("capacity") or {}, _capacity),
            "allowMultipleAllocations": bool(device.get("allowMultipleAllocations")),
        }
        try:
            outcome = self._compiled.evaluate({"device": values}, Budget(self._max_cost))
        except (CostError, EvaluationError) as error:
            raise ValueError(str(error)) from None
        if outcome.__class__ is not bool:
            raise ValueError(f"CEL result of type {class_type(outcome.__class__)} could not be converted to bool")
        return outcome is True


def _find_size(path: list[str]) -> int | None:
    """Returns the maximum size of the value at a path in `device`. All attributes have the same maximum size."""
    if path[1:2] == ["attributes"] and len(path) == 4 and path[3] != "@keys":
        path = [*path[:3], "@values"]
    return find_size(_DEVICE, path) if path[0] == "device" else None


def compile_selector(expression: str, max_cost: int) -> CompiledSelector:
    """Compiles a selector. `max_cost` limits the cost of each evaluation. Raises ValueError with Kubernetes' message."""
    try:
        node = check_types(expression, _VARIABLES)
        compiled = build_program(expression, node, _VARIABLES)
    except CompileError as error:
        raise ValueError(f"{error.stage} failed: {error}") from None
    if compiled.type.name not in ("bool", ANY.name):
        raise ValueError(f"must evaluate to bool or the unknown type, not {compiled.type}")
    return CompiledSelector(compiled, estimate_cost(node, _find_size), max_cost)
