"""The decorators with which a method of an asynchronous cluster tells `explore` and the test API how to treat it.

Put them directly above the `def`. The other decorators copy the marks to their wrappers.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Flag, auto


class Effect(Flag):
    """Whether a method of the cluster reads objects, writes them, or waits for them.

    In `explore`, each call of a scenario that writes, such as `kube.patch`, is a step of that scenario.
    """

    NONE = 0
    READS = auto()
    WRITES = auto()
    WAITS = auto()
    """The method blocks until the objects are in some state, for at most its argument `timeout_s`."""


def has_effect[Method: Callable[..., object]](effect: Effect) -> Callable[[Method], Method]:
    """Declares the effect of a method. Every public method needs it, so that none counts as `Effect.NONE` by mistake."""

    def mark(method: Method) -> Method:
        vars(method)["_effect"] = effect
        return method

    return mark


def find_effect(function: Callable[..., object]) -> Effect | None:
    """Returns the effect that a function declares, if it does. The methods of handles declare none."""
    return getattr(function, "_effect", None)


def effect_of(method: Callable[..., object]) -> Effect:
    """Returns the effect of a bound or unbound method. Raises TypeError if the method does not declare one."""
    effect = find_effect(method)
    if effect is None:
        raise TypeError(f"{method.__qualname__} needs the decorator `has_effect`")
    return effect


def in_process_only[Method: Callable[..., object]](method: Method) -> Method:
    """Keeps the test API from serving a method, because the method or its result belongs to the process of a test."""
    vars(method)["_is_in_process_only"] = True
    return method


def is_in_process_only(method: Callable[..., object]) -> bool:
    return hasattr(method, "_is_in_process_only")
