"""An event loop in a background thread, and synchronous facades for objects in that loop.

thread = LoopThread("etcd for tests")
thread.run(cluster.start)                      # blocks until the coroutine returns; callable from every other thread
await thread.run_from_loop(cluster.stop)       # the same from a coroutine of another event loop
thread.stop()

class ClusterFacade(SyncFacade):
    leader = blocking(AsyncCluster.leader)     # same arguments, same errors, but it blocks

The class of the instance decides how a method that `blocking` has declared is called. So one declaration serves all forms:

    SyncFacade     in the loop of a thread; the caller waits
    AsyncFacade    in the loop of a thread; the caller awaits the result in a loop of its own
    DirectCaller   in the caller's loop, without a thread
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import operator
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from enum import Flag, auto
from typing import Any, Concatenate, ParamSpec, Protocol, Self, TypeVar, overload

from kvcluster.support.configuration.argument_types import check_types
from kvcluster.support.configuration.arguments import check_call
from kvcluster.support.process.failed_checks import FailedChecks
from kvcluster.support.process.fake_files import check_real_files
from kvcluster.support.process.tasks import cancel_tasks
from kvcluster.support.process.unstarted_calls import UnstartedCalls
from kvcluster.support.timing import unpatched

P = ParamSpec("P")
R = TypeVar("R")
Result = TypeVar("Result", covariant=True)
DirectResult = TypeVar("DirectResult", covariant=True)


class Service(Protocol):
    """An object that runs in an event loop between `start` and `stop`."""

    async def start(self) -> None: ...

    async def stop(self) -> None: ...


class LoopThread:
    """A daemon thread that runs an event loop. The first call starts it.

    It cannot be used in a process that was forked after its start.

    Args:
        name: The name of the thread, which also appears in error messages.
        loop_factory: Creates the event loop.

    Attributes:
        unstarted_calls: The calls whose results are still to be entered or awaited, of all facades that use this thread.
        failed_checks: The failed assertions of the callbacks that the loop has called. The loop keeps the one it started with.
    """

    def __init__(self, name: str, loop_factory: Callable[[], asyncio.AbstractEventLoop] = unpatched.EventLoop) -> None:
        self.name = name
        self.unstarted_calls = UnstartedCalls()
        self.failed_checks = FailedChecks()
        self._loop_factory = loop_factory
        self._thread: threading.Thread | None = None
        self._pid = 0
        self._is_stopping = False
        self._calls: dict[asyncio.Task[Any], Exception | None] = {}  # those in progress, with the error of `interrupt`
        self.loop: asyncio.AbstractEventLoop | None = None

    @property
    def is_running(self) -> bool:
        return self._thread is not None and self._pid == os.getpid() and self._thread.is_alive()

    def start(self) -> asyncio.AbstractEventLoop:
        """Starts the thread if necessary and returns its loop. Raises RuntimeError in a forked process and after `stop`."""
        if self.loop is None:
            self._pid = os.getpid()
            self.loop = self._loop_factory()
            self.loop.set_exception_handler(self.failed_checks.handle_exception)
            self._thread = threading.Thread(target=self._run_loop, args=(self.loop,), name=self.name, daemon=True)
            self._thread.start()
        elif self._pid != os.getpid():
            raise RuntimeError(f"{self.name} was started before this process was forked; start another one here")
        elif not self.is_running:
            raise RuntimeError(f"{self.name} was stopped; start another one")
        return self.loop

    def _run_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """Runs the loop until `stop`.

        asyncio leaves `run_forever` if a task or a timer calls `sys.exit`. All calls into this thread would then hang.
        """
        while not self._is_stopping:
            try:
                loop.run_forever()
                return
            except (SystemExit, KeyboardInterrupt) as error:
                loop.call_exception_handler({"message": "a callback has tried to exit", "exception": error})

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        """Calls a function or coroutine function in the loop."""
        loop = self.start()
        outcome: Future[Any] = Future()

        async def call() -> Any:
            task = asyncio.current_task()
            assert task is not None
            self._calls[task] = None
            try:
                return await _call_and_await(function, arguments, options)
            except asyncio.CancelledError:
                if (error := self._calls[task]) is not None:
                    raise error from None
                raise
            finally:
                del self._calls[task]

        def begin() -> None:
            task = loop.create_task(call())
            task.add_done_callback(functools.partial(_copy_outcome, outcome))
            outcome.add_done_callback(lambda _: None if task.done() else loop.call_soon_threadsafe(task.cancel))

        # asyncio.run_coroutine_threadsafe is not used: Ctrl-C just before that call would leave a coroutine that is
        # never awaited.
        loop.call_soon_threadsafe(begin)
        return outcome

    def interrupt(self, error: Exception) -> bool:
        """Cancels the calls in progress, which then raise `error`. Returns whether there are any. Call it in the loop."""
        for task in self._calls:
            self._calls[task] = error
            task.cancel()
        return bool(self._calls)

    def run(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Calls a function in the loop and waits for the result. An interrupt (Ctrl-C) cancels the call.

        Propagates its exceptions. Raises RuntimeError in the loop's own thread, which would wait for itself.
        """
        return self.run_within(None, function, *arguments, **options)

    def run_within(
        self, limit_s: float | None, function: Callable[..., Any], /, *arguments: Any, **options: Any
    ) -> Any:
        """Calls a function like `run`, but cancels it and raises TimeoutError after `limit_s` seconds."""
        if threading.current_thread() is self._thread:
            raise RuntimeError(f"{self.name}: a blocking call in its own event loop would wait forever")
        future = self.submit(function, *arguments, **options)
        try:
            return future.result(limit_s)
        except BaseException:
            future.cancel()
            raise

    async def run_from_loop(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Calls a function in the loop and awaits its result, without blocking the caller's event loop."""
        return await asyncio.wrap_future(self.submit(function, *arguments, **options))

    def stop(self) -> None:
        """Cancels the remaining tasks and stops the thread. Safe to call twice and after a fork."""
        if not self.is_running or self.loop is None or self._thread is None:
            return
        self.submit(_cancel_other_tasks).result()
        self._is_stopping = True
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()


async def _call_and_await(function: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
    """Calls a function or a coroutine function. A misspelt argument raises a TypeError that suggests the right name."""
    try:
        result = function(*arguments, **options)
        return await result if inspect.isawaitable(result) else result
    except TypeError:
        check_call(function, arguments, options)
        raise


def _copy_outcome(outcome: Future[Any], task: asyncio.Task[Any]) -> None:
    """Passes the result or the exception of a task to the future that other threads wait for."""
    if task.cancelled():
        outcome.cancel()
    if not outcome.set_running_or_notify_cancel():
        return
    error = task.exception()
    if error is None:
        outcome.set_result(task.result())
    else:
        outcome.set_exception(error)


async def _cancel_other_tasks() -> None:
    loop = asyncio.get_running_loop()
    tasks = [task for task in asyncio.all_tasks(loop) if task is not asyncio.current_task()]
    await cancel_tasks(tasks)
    await loop.shutdown_asyncgens()
    await loop.shutdown_default_executor()


class LoopCaller:
    """Base class whose methods, created by `blocking`, call an object in a thread's event loop and wait for the result."""

    _thread: LoopThread
    _inner: Any

    def _call(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        return self._convert(function, self._thread.run(function, *arguments, **options))

    def _read(self, function: Callable[[Any], R]) -> R:
        """Applies a function to the inner object, for special methods such as `__len__`, which cannot be coroutines."""
        result: R = self._thread.run(function, self._inner)
        return result

    def _convert(self, function: Callable[..., Any], result: Any) -> Any:
        """Wraps a result in a Handle if its own methods must be called in the loop too."""
        handle = getattr(function, "handle", None)
        return result if handle is None else handle(self._thread, result)


class DirectCaller(LoopCaller):
    """Base class for objects in the caller's own event loop. The methods that `blocking` has created are coroutines.

    They return the objects of the loop, such as fault rules, without a Handle.
    """

    def _call(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        coroutine: Any = _call_and_await(function, arguments, options)
        coroutine.__qualname__ = f"{type(self).__name__}.{function.__name__}"  # for the warning "was never awaited"
        return coroutine

    def _read(self, function: Callable[[Any], R]) -> R:
        return function(self._inner)


class SyncFacade(LoopCaller):
    """Base class for blocking facades: passes calls on to `inner`, which runs in the event loop of a thread.

    `with` or `async with` starts and stops both. A subclass declares the type of its `_inner`.
    """

    _inner: Service

    def __init__(self, thread: LoopThread, inner: Service) -> None:
        self._thread = thread
        self._inner = inner

    async def _start(self) -> None:
        """Runs in the thread and starts `inner`. Subclasses that add services of their own start them here."""
        await self._inner.start()

    def start(self) -> None:
        """Starts the cluster and waits until it is ready.

        If the start fails or is interrupted (Ctrl-C), everything is stopped again.

        Raises:
            RuntimeError: It was started before.
        """
        self._check_not_started()
        try:
            self._thread.run(self._start)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Stops the cluster. Does nothing if it is not running, or in a process that was forked after its start.

        Unlike the end of a `with` block, it does not check whether each fault has had an effect.

        Raises:
            AssertionError: A check has failed in a callback. The cluster has stopped nevertheless.
        """
        if self._thread.is_running:
            try:
                self._thread.run(self._inner.stop)
            finally:
                self._thread.stop()
            self._thread.failed_checks.check()

    def _check_not_started(self) -> None:
        check_real_files()
        if self._thread.loop is not None:
            raise RuntimeError(f"{self._thread.name} can be started only once; create another one")

    def _check_started(self) -> None:
        """Raises RuntimeError before `start`, after `stop`, in a forked process, and while pyfakefs is active."""
        check_real_files()
        if self._thread.loop is None:
            raise RuntimeError(f"{self._thread.name} is not started; use `with` or `start()`")
        self._thread.start()

    def _call(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        self._check_started()
        return super()._call(function, *arguments, **options)

    def _take_warnings(self) -> list[Warning]:
        """Returns the warnings for a test that has passed with this cluster, and forgets them."""
        return []

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        self._check_not_started()
        try:
            await self._thread.run_from_loop(self._start)
        except BaseException:
            await asyncio.to_thread(self.stop)
            raise
        return self

    async def __aexit__(self, *error: object) -> None:
        await asyncio.to_thread(self.__exit__, *error)


class AsyncFacade(SyncFacade):
    """The awaitable form of a facade: `await cluster.aio.wait(…)` leaves the caller's event loop free.

    A facade has no state but its thread and its inner object, so both forms are constructed from the same two.

    class AwaitableCluster(AsyncFacade, ClusterFacade): ...
    """

    def _call(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        unstarted_calls = self._thread.unstarted_calls

        async def call() -> Any:
            unstarted_calls.mark_started(coroutine)
            self._check_started()
            return self._convert(function, await self._thread.run_from_loop(function, *arguments, **options))

        coroutine = call()
        message = f"{function.__name__}(…) was never awaited, so it has done nothing; put `await` before it"
        unstarted_calls.add(coroutine, message)
        return coroutine


class Handle(LoopCaller):
    """A blocking facade for an object in the loop, such as a fault rule or a node."""

    def __init__(self, thread: LoopThread, inner: Any) -> None:
        self._thread = thread
        self._inner = inner

    def __str__(self) -> str:
        return self._read(str)

    def __repr__(self) -> str:
        return repr(self._inner)


class DirectHandle(DirectCaller, Handle):
    """The form of a handle for the caller's own event loop: `class AsyncNode(DirectHandle, Node)`."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner


class BlockHandle(Handle):
    """A handle for something that is in effect already, such as a fault rule. The end of a `with` block ends it."""

    def __enter__(self) -> Self:
        self._call(self._inner.__enter__)
        return self

    def __exit__(self, *error: object) -> None:
        self._call(self._inner.__exit__, *error)


class BlockingMethod(Protocol[P, Result, DirectResult]):
    """The static type of a method that `blocking` has created: it blocks, or can be awaited."""

    @overload
    def __get__(self, instance: DirectCaller, owner: Any) -> Callable[P, Coroutine[Any, Any, DirectResult]]: ...
    @overload
    def __get__(self, instance: AsyncFacade, owner: Any) -> Callable[P, Coroutine[Any, Any, Result]]: ...
    @overload
    def __get__(self, instance: LoopCaller, owner: Any) -> Callable[P, Result]: ...


class Effect(Flag):
    """What a method does with the stored objects. `explore` reads it to decide which calls of a scenario are steps."""

    NONE = 0
    READS = auto()
    WRITES = auto()
    WAITS = auto()
    """It blocks until the objects are in some state, for at most its argument `timeout_s`."""


H = TypeVar("H", bound=Handle)


@overload
def blocking(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]],
    of: str = "",
    *,
    handle: Callable[[LoopThread, Any], H],
) -> BlockingMethod[P, H, R]: ...
@overload
def blocking(
    method: Callable[Concatenate[Any, P], R],
    of: str = "",
    *,
    handle: Callable[[LoopThread, Any], H],
    prepare: str = ...,
) -> BlockingMethod[P, H, R]: ...
@overload
def blocking(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]], of: str = "", *, effect: Effect = ...
) -> BlockingMethod[P, R, R]: ...
@overload
def blocking(
    method: Callable[Concatenate[Any, P], R], of: str = "", *, effect: Effect = ...
) -> BlockingMethod[P, R, R]: ...
def blocking(
    method: Callable[..., Any],
    of: str = "",
    *,
    handle: Callable[[LoopThread, Any], Handle] | None = None,
    effect: Effect = Effect.NONE,
    prepare: str = "",
) -> Any:
    """Creates a facade method that calls `method` of the inner object in its loop and waits for the result.

    If the class of the object overrides the method, the override is called. An argument of the wrong type raises TypeError.

    Args:
        method: The method to wrap.
        of: The dotted path of the inner object's attribute that has the method.
        handle: Wraps a result whose own methods must be called in the loop too. It is a subclass of Handle, or a function.
        effect: What the method does with the stored objects. `effect_of` returns it.
        prepare: The dotted path of a coroutine method of the inner object, which first gets the keyword arguments.
    """
    find = operator.attrgetter(of) if of else None

    def invoke(inner: object, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        return _bind(method, find(inner) if find else inner)(*arguments, **options)

    async def invoke_prepared(inner: object, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        await operator.attrgetter(prepare)(inner)(options)
        result = invoke(inner, arguments, options)
        return await result if inspect.isawaitable(result) else result

    @functools.wraps(method)
    def in_loop(inner: object, *arguments: Any, **options: Any) -> Any:
        return (invoke_prepared if prepare else invoke)(inner, arguments, options)

    # The attributes of the method are not copied, because the wrapper of an abstract method would be abstract too.
    @functools.wraps(method, updated=())
    def call(self: LoopCaller, *arguments: Any, **options: Any) -> Any:
        check_types(method, (self._inner, *arguments), options)
        return self._call(in_loop, self._inner, *arguments, **options)

    in_loop.handle = handle  # type: ignore[attr-defined]
    in_loop.effect = effect  # type: ignore[attr-defined]
    call.in_loop = in_loop  # type: ignore[attr-defined]
    return call


def effect_of(function: Callable[..., object]) -> Effect:
    """Returns the declared effect of a function that `LoopCaller._call` receives."""
    return getattr(function, "effect", Effect.NONE)


def _bind(method: Callable[..., Any], target: object) -> Callable[..., Any]:
    """Looks a method up on the object, which finds overrides. A plain function gets the object as its first argument."""
    name = method.__name__
    is_method = any(vars(base).get(name) is method for base in type(target).__mro__)
    return getattr(target, name) if is_method else functools.partial(method, target)
