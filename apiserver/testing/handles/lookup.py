"""How a handle finds the part of the simulation that it stands for."""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.harness.callers import AsyncCaller
from kvcluster.support.configuration.argument_types import checked


class Lookup[T]:
    """Finds the object of a handle once. Only the cluster's loop may do that, because it wakes the dormant nodes.

    In that loop, the object is found at once, so a wrong name raises an error where it was written. A caller in another
    loop must not wait, so there the first method of the handle finds the object.

    Attributes:
        target: The object, or None before it has been found.
    """

    def __init__(self, caller: AsyncCaller, find: Callable[[], T]) -> None:
        caller.check_running()
        self._find = find
        self.target = find() if caller.is_in_loop else None

    @checked
    def get(self) -> T:
        """Returns the object. Call it in the cluster's loop."""
        if self.target is None:
            self.target = self._find()
        return self.target
