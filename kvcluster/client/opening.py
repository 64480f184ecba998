"""The result of `connect` and `watch`, which works with `await` and with `async with`."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator
from functools import wraps
from typing import Any, Protocol


class Closable(Protocol):
    async def close(self) -> None: ...


class Opening[Resource: Closable](Coroutine[Any, Any, Resource]):
    """A call that opens a client or a watch. With `async with`, the end of the block closes it; with `await`, you do.

    It is a coroutine, so `asyncio.create_task` accepts it too.

    Example:

        async with client.watch(prefix=b"jobs/") as watcher:
            await client.put(b"jobs/1", b"new")
            batch = await anext(watcher)
    """

    def __init__(self, call: Coroutine[Any, Any, Resource]) -> None:
        self._call = call

    async def __aenter__(self) -> Resource:
        self._resource = await self._call
        return self._resource

    async def __aexit__(self, *_: object) -> None:
        await self._resource.close()

    def __await__(self) -> Generator[Any, None, Resource]:
        return self._call.__await__()

    def send(self, value: Any) -> Any:
        """Resumes the call, as for any coroutine."""
        return self._call.send(value)

    def throw(self, *error: Any) -> Any:
        """Raises an error in the call, as for any coroutine."""
        return self._call.throw(*error)

    def close(self) -> None:
        """Discards the call, as for any coroutine."""
        self._call.close()


def opening[**P, Resource: Closable](
    function: Callable[P, Coroutine[Any, Any, Resource]],
) -> Callable[P, Opening[Resource]]:
    """Lets `async with` use a call of an `async def` directly."""

    @wraps(function)
    def call(*arguments: P.args, **options: P.kwargs) -> Opening[Resource]:
        return Opening(function(*arguments, **options))

    return call
