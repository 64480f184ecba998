"""Calls plugin methods, and turns their failures into errors that name the plugin.

Upstream: pkg/scheduler/framework/runtime/framework.go, which is also the source of the messages.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import operator
import reprlib
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterable
from contextvars import Context
from numbers import Real
from typing import Any

from apiserver.client import TimerClock
from apiserver.errors import ORDINARY_ERRORS
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.framework import MAX_NODE_SCORE, SKIP, SUCCESS, Code, Status, error
from apiserver.scheduler.node_to_status import Candidate, Nomination
from kvcluster.support.concurrency.failed_checks import (
    callback_errors,
    report_bug,
    report_failed_check,
    sync_callback_errors,
)
from kvcluster.support.concurrency.tasks import StrayCancellationError, run_in_task
from kvcluster.support.concurrency.user_code import UserCodeError, is_own_object, is_user_error
from kvcluster.virtual_time.callees import Callees

log = logging.getLogger(__name__)

BINDING_LIMIT_S = 600.0
"""The timeout of each async method of a plugin, unless the plugin sets its own `binding_limit_s`.

It equals the longest wait of an upstream plugin by default: bindTimeoutSeconds of VolumeBinding.
"""


class PluginFailure(UserCodeError):
    """A plugin returned ERROR or an invalid score, or raised an exception. This aborts the scheduling cycle."""


class PluginTimeout(PluginFailure):
    """An async method of a plugin was cancelled at its time limit."""


def plugin_error_prefix(point: str, name: str) -> str:
    """Returns kube-scheduler's message prefix for a plugin error. `prepare` counts as a filter."""
    if point in ("filter", "prepare"):
        return f'running "{name}" filter plugin'
    return f'running {point.title().replace("_", "")} plugin "{name}"'


def describe_exception(name: str, method: Callable[..., Any], cause: Exception) -> str:
    """Returns the message for a plugin's exception, with the last line that ran in the plugin's own source file."""
    message = f"plugin {name}: {type(cause).__name__}: {cause}"
    code = getattr(inspect.unwrap(method), "__code__", None)
    frames = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(cause.__traceback__)][1:]
    own = [frame for frame in frames if code is not None and frame[0] == code.co_filename]
    if not frames:  # the call itself has failed, for example because the method has other parameters
        return message if code is None else f"{message} ({code.co_filename}:{code.co_firstlineno})"
    file, line = (own or frames)[-1]
    return f"{message} ({file}:{line})"


def _is_bug(method: Callable[..., Any], cause: Exception) -> bool:
    """Returns whether a built-in plugin raised an unexpected error."""
    if is_user_error(cause) or isinstance(cause, ORDINARY_ERRORS):
        return False
    return is_own_object(getattr(method, "__self__", None))


def is_of_extender(method: Callable[..., Any]) -> bool:
    """Returns whether the method calls an extender. As upstream, its errors get no prefix, and its scores have no range."""
    plugin = getattr(method, "__self__", None)
    return hasattr(type(plugin), "is_extender") and is_own_object(plugin)


def call_plugin(name: str, method: Callable[..., Any], *args: Any) -> Any:
    """Calls a method of a plugin. Raises PluginFailure."""
    try:
        return method(*args)
    except sync_callback_errors() as cause:
        if _is_bug(method, cause):
            report_bug(f"plugin {name}", cause)
        else:
            report_failed_check(cause)
        raise PluginFailure(describe_exception(name, method, cause)) from cause


def call_for_status(name: str, method: Callable[..., Any], *args: Any) -> Status:
    """Calls a method that returns a status. Raises PluginFailure."""
    status = call_plugin(name, method, *args)
    if status is SUCCESS or status is SKIP:
        result: Status = status
        return result
    return check_status(name, method, status)


def check_status(name: str, method: Callable[..., Any], status: Any) -> Status:
    """Returns what a method has returned. Raises PluginFailure if that is no valid Status."""
    if problem := _find_status_problem(status):
        raise PluginFailure(f"plugin {name}: {name_method(method)} returned {reprlib.repr(status)}, {problem}")
    result: Status = status
    return result


def name_method(method: Callable[..., Any]) -> str:
    """Returns the name of a plugin's method. A `functools.partial` or a mock has none."""
    return getattr(method, "__name__", "a method")


def _find_status_problem(status: object) -> str:
    """Returns why the scheduler could not use a value as a Status, or ""."""
    if not isinstance(status, Status):
        return "which is not a Status"
    if not isinstance(status.code, Code):
        return "whose code is not a Code"
    if not isinstance(status.reason, str) or not isinstance(status.plugin, str):
        return "whose reason is not a string"
    if status.code is Code.WAIT and not (
        isinstance(status.timeout_s, Real) and 0 <= status.timeout_s <= sys.float_info.max
    ):
        return "whose timeout_s is not a number of seconds"
    if status.allows != () and not _is_tuple_of(PodKey, status.allows):
        return "whose pods are not the keys of PodInfos"
    if status.queueing_hints != () and not _is_tuple_of(str, status.queueing_hints):
        return "whose events are not strings"
    return ""


def _is_tuple_of(item_type: type, items: object) -> bool:
    return isinstance(items, tuple) and all(isinstance(item, item_type) for item in items)


def check_nomination(name: str, nomination: object) -> Nomination:
    """Returns the result of a `post_filter`. Raises PluginFailure unless it is a valid Nomination or None."""
    if nomination is None:
        return Nomination()
    if isinstance(nomination, Nomination):
        has_strings = isinstance(nomination.node_name, str | None) and isinstance(nomination.reason, str)
        if has_strings and _are_pods(nomination.victims) and _are_candidates(nomination.candidates):
            return nomination
    expected = "None, or a Nomination with the name of a node, PodInfos as victims, and a string as its reason"
    raise PluginFailure(f"plugin {name}: post_filter returned {reprlib.repr(nomination)}; expected {expected}")


def check_candidates(name: str, candidates: Iterable[object]) -> list[Candidate]:
    """Returns the result of a `preempt`. Raises PluginFailure unless it consists of valid Candidates."""
    checked: list[Candidate] = call_plugin(name, list, candidates)
    if not _are_candidates(checked):
        raise PluginFailure(f"plugin {name}: preempt returned {reprlib.repr(checked)}; expected some of its candidates")
    return checked


def _are_pods(pods: object) -> bool:
    return isinstance(pods, tuple | list) and all(isinstance(pod, PodInfo) for pod in pods)


def _are_candidates(candidates: object) -> bool:
    if not isinstance(candidates, tuple | list):
        return False
    for candidate in candidates:
        if not isinstance(candidate, Candidate) or not _are_pods(candidate.victims):
            return False
        if not isinstance(candidate.node_name, str) or not isinstance(candidate.violations, Real):
            return False
    return True


async def _await_plugin(callees: Callees, name: str, method: Callable[..., Awaitable[Any]], *args: Any) -> Any:
    """Awaits a method of a plugin. That of a user's plugin may do real I/O, so it holds a virtual clock."""
    if is_own_object(getattr(method, "__self__", None)):
        return await method(*args)
    with callees.hold(f"{name_method(method)} of plugin {name}"):
        return await method(*args)


async def call_async(
    clock: TimerClock,
    callees: Callees,
    name: str,
    method: Callable[..., Awaitable[Any]],
    *args: Any,
    context: Context | None = None,
) -> Status:
    """Calls an async method of a plugin. Returns an error status if it raises, hangs, or does not return a Status.

    The method runs in a task of its own. Calls with the same `context` share their context variables.
    """
    try:
        return await run_in_task(_call_within_limit(clock, callees, name, method, *args), context)
    except StrayCancellationError as cause:
        log.exception("plugin %s: %s", name, name_method(method))
        return error(f"plugin {name}: {name_method(method)}: {cause}")


async def await_within_limit(
    clock: TimerClock, callees: Callees, name: str, method: Callable[..., Awaitable[Any]], *args: Any
) -> Any:
    """Awaits a method of a plugin, or raises PluginTimeout. It needs a task of its own, which the timeout cancels."""
    task = asyncio.current_task()
    assert task is not None
    is_timed_out = False

    def on_timeout() -> None:
        nonlocal is_timed_out
        is_timed_out = True
        task.cancel()

    limit_s = getattr(getattr(method, "__self__", None), "binding_limit_s", BINDING_LIMIT_S)
    timer = clock.call_later(limit_s, on_timeout)
    try:
        return await _await_plugin(callees, name, method, *args)
    except asyncio.CancelledError:
        if not is_timed_out:
            raise
        raise PluginTimeout(f"plugin {name}: {name_method(method)} took more than {limit_s:g} s") from None
    finally:
        timer.cancel()


async def _call_within_limit(
    clock: TimerClock, callees: Callees, name: str, method: Callable[..., Awaitable[Any]], *args: Any
) -> Status:
    try:
        status = await await_within_limit(clock, callees, name, method, *args)
    except PluginTimeout as timeout:
        return error(str(timeout))
    except callback_errors() as cause:
        if _is_bug(method, cause):
            report_bug(f"plugin {name}", cause)
        else:
            report_failed_check(cause)
            log.exception("plugin %s: %s", name, name_method(method))
        return error(describe_exception(name, method, cause))
    if problem := _find_status_problem(status):
        return error(f"plugin {name}: {name_method(method)} returned {reprlib.repr(status)}, {problem}")
    result: Status = status
    if result.ok or is_of_extender(method):
        return result._replace(plugin=name)
    return attribute_failure(name, result, name_method(method))


def attribute_failure(name: str, status: Status, point: str) -> Status:
    """Sets the plugin's name in a status other than SUCCESS. Unless it is a rejection, the reason names the plugin too."""
    if status.rejected:
        return status._replace(plugin=name)
    reason = f"{plugin_error_prefix(point, name)}: {status.reason or status.code.name}"
    return status._replace(plugin=name, reason=reason)


def check_score(name: str, node_name: object, score: Any) -> int:
    """Returns the score as an int. Raises PluginFailure if it is not an integer between 0 and 100."""
    try:
        number = operator.index(score)
    except sync_callback_errors():
        type_name = type(score).__name__
        message = f"plugin {name}: score {reprlib.repr(score)} of node {node_name} is a {type_name}, but must be an int"
        raise PluginFailure(message) from None
    if not 0 <= number <= MAX_NODE_SCORE:
        raise PluginFailure(f"plugin {name}: score {number} of node {node_name} is not between 0 and 100")
    return number


def rejection_of(name: str, status: Status, point: str = "filter") -> Status:
    """Returns the rejection with the plugin's name set. Raises PluginFailure if the status is not a rejection."""
    if not status.rejected:
        raise PluginFailure(f"{plugin_error_prefix(point, name)}: {status.reason or status.code.name}")
    return status._replace(plugin=name)
