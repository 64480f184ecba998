"""The faults that are a state of the cluster, such as a partition, and the handles that end them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Any, Self

from kvcluster.harness.callers import AsyncCaller, BlockingCaller, in_cluster_loop
from kvcluster.support.configuration.argument_types import checked

End = Callable[[], Awaitable[None]]
"""Ends one fault, and leaves the others in place. A second call does nothing."""


@dataclass(eq=False)
class Layer:
    """The value that one fault gives a setting."""

    value: Any


class Layers:
    """The faults of each setting, such as the delay of one member. The newest one is in effect, and hides the older ones.

    Something else may change a setting, as `heal` or a restart does. That ends all faults of the setting, which shows
    in a `present` value other than that of the newest fault.
    """

    def __init__(self) -> None:
        self._stacks: dict[Hashable, list[Layer]] = {}  # The first layer has the value without a fault.

    def add[T](self, setting: Hashable, present: T, value: T) -> Layer:
        """Records a fault that changes a setting from `present` to `value`."""
        stack = self._stacks.get(setting)
        if stack is None or stack[-1].value != present:
            stack = self._stacks[setting] = [Layer(present)]
        stack.append(Layer(value))
        return stack[-1]

    def remove[T](self, setting: Hashable, layer: Layer, present: T) -> T:
        """Forgets a fault, and returns the value that the setting has without it."""
        stack = self._stacks.get(setting, [])
        if layer not in stack:
            return present
        if stack[-1].value != present:
            del self._stacks[setting]
            return present
        stack.remove(layer)
        remaining: T = stack[-1].value
        return remaining

    def update(self, setting: Hashable, change: Callable[[Any], Any]) -> None:
        """Changes the values of all faults of a setting, without ending them."""
        for layer in self._stacks.get(setting, ()):
            layer.value = change(layer.value)


class AsyncLastingFault:
    """The asynchronous form of `LastingFault`.

    Example:

        async with AsyncCluster(members=3) as etcd, await etcd.partition("follower"):
            await etcd.put("state", "still writable")
    """

    def __init__(self, caller: AsyncCaller, end: End) -> None:
        self._caller = caller
        self._end = end

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.end()

    @in_cluster_loop
    async def end(self) -> None:
        """Ends the fault, and leaves all other faults in place. See `LastingFault.end`."""
        await self._end()


class LastingFault:
    """A partition, a pause, a delay, a loss of messages or a full quota. It lasts until `end`, or to the end of a `with` block.

    Example:

        with Cluster(members=3) as etcd, etcd.partition("follower"):
            etcd.put("state", "still writable")
    """

    def __init__(self, caller: BlockingCaller, aio: AsyncLastingFault) -> None:
        self._caller = caller
        self._aio = aio

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    @checked
    def end(self) -> None:
        """Ends the fault, and leaves all other faults in place.

        An older fault that this one has replaced, such as an earlier partition, applies again. If the fault has already ended,
        for example by `heal`, this method does nothing.
        """
        self._caller.call(self._aio.end)
