"""A property that is created on first use, and only once even if several threads ask for it at the same time."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import cached_property
from typing import Any, Self, overload


class locked_cached_property[Value](cached_property[Value]):  # noqa: N801 - it is used like `cached_property`
    """A `cached_property` with a lock. That class has none, so two threads may get different values.

    Only the first use takes the lock, because Python then finds the value in the instance.
    """

    def __init__(self, create: Callable[[Any], Value]) -> None:
        super().__init__(create)
        self._creating = threading.RLock()

    @overload
    def __get__(self, instance: None, owner: type[Any] | None = None) -> Self: ...

    @overload
    def __get__(self, instance: object, owner: type[Any] | None = None) -> Value: ...

    def __get__(self, instance: object, owner: type[Any] | None = None) -> Self | Value:
        with self._creating:
            return super().__get__(instance, owner)
