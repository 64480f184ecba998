"""Runs probes and lifecycle hooks: a command in the container, or a request to a port of its pod.

`apiserver/nodes/prober.py` sends the requests. A command succeeds with exit code 0. `$(NAME)` is expanded in a probe, but not
in a hook.

Upstream: pkg/probe and pkg/kubelet/prober.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, Protocol

from apiserver.client import AnyObject, TimerClock
from apiserver.nodes.pods import (
    MAX_EXPANSION,
    PROBE_ERROR,
    ActionFailure,
    SizeLimit,
    describe_timeout,
    expand_words,
    variables_for_probes,
)
from apiserver.nodes.prober import ProbeTarget, send_probe
from apiserver.nodes.runtime import AttachedStreams, RuntimeFailure
from apiserver.objects import api
from kvcluster.support.concurrency.tasks import run_all

MAX_OUTPUT = 10 * 1024
"""The output of a probe or hook that is kept: the kubelet's maxReadLength. The rest is dropped."""


class HandlerRuntime(Protocol):
    """What handlers need of a `Runtime`, which documents these methods."""

    async def connect(
        self, sandbox_id: str, port: int, host: str = ""
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]: ...

    async def exec(self, container_id: str, command: Sequence[str]) -> AttachedStreams: ...


class HandlerTarget(NamedTuple):
    """The container that a handler runs for: its pod's `address`, its runtime `id`, and a `clock` for sleep actions."""

    runtime: HandlerRuntime
    sandbox_id: str
    address: str
    id: str
    container: api.Container
    clock: TimerClock
    max_expansion: int = MAX_EXPANSION
    """The characters that references to variables may add to the command of a probe."""


async def run_handler(
    target: HandlerTarget, handler: AnyObject, timeout_s: float, *, is_hook: bool = False
) -> ActionFailure | None:
    """Runs a handler. Returns the failure, or None if it succeeds.

    A `timeout_s` of 0 disables the timeout. For hooks, any HTTP status is a success. An HTTP probe can also succeed with a
    warning, as `send_probe` describes.
    """
    if "sleep" in handler:
        return await _sleep(target.clock, (handler["sleep"] or {}).get("seconds") or 0, timeout_s)
    if "exec" not in handler:
        connect = partial(target.runtime.connect, target.sandbox_id)
        return await send_probe(
            ProbeTarget(connect, target.address, target.container), handler, timeout_s, is_hook=is_hook
        )
    command = handler["exec"].get("command") or ()
    try:
        async with asyncio.timeout(timeout_s or None):
            if is_hook:
                return await _run_command(target, command)
            limit = SizeLimit(target.max_expansion)
            return await _run_command(target, expand_words(command, variables_for_probes(target.container), limit))
    except TimeoutError:
        return ActionFailure("", describe_timeout(command, timeout_s))
    except (OSError, RuntimeFailure, ValueError) as error:
        return ActionFailure(PROBE_ERROR, str(error))


async def _sleep(clock: TimerClock, seconds: float, timeout_s: float) -> ActionFailure | None:
    is_too_long = 0 < timeout_s < seconds
    await clock.sleep(timeout_s if is_too_long else seconds)
    return ActionFailure("", "the sleep action exceeds the timeout of the hook") if is_too_long else None


async def _run_command(target: HandlerTarget, command: Sequence[str]) -> ActionFailure | None:
    running = await target.runtime.exec(target.id, command)
    try:
        streams = [running.stdout] + ([running.stderr] if running.stderr is not None else [])
        outputs = await run_all(*map(_read_limited, streams))
        exit_code = await running.wait()
    finally:
        await running.close()
    return ActionFailure("", b"".join(outputs).decode("utf-8", "replace")) if exit_code else None


async def _read_limited(stream: asyncio.StreamReader) -> bytes:
    """Returns the first MAX_OUTPUT bytes of the output. The rest is drained, so that the command does not block."""
    kept = b""
    while chunk := await stream.read(MAX_OUTPUT):
        kept += chunk[: MAX_OUTPUT - len(kept)]
    return kept
