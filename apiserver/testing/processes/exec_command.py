"""The host's side of an exec in the container of a process (sandbox/host_pod_init.py)."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Sequence
from contextlib import ExitStack

from apiserver.nodes.process_specs import describe_start_error, is_program_missing
from apiserver.nodes.runtime import AttachedStreams, RuntimeFailure
from apiserver.nodes.stdio import ParentStdio, ProcessStreams
from apiserver.sandbox.host_pod import HostPod
from apiserver.sandbox.launch import decode_start_error
from kvcluster.support.concurrency.tasks import Tasks

OUTPUT_S = 2.0
"""How long the output is read after the command's exit, because a process that it has left in the background keeps the pipes."""


class MissingProgramError(RuntimeFailure):
    """The container has no executable for a command."""


async def start_command(
    pod: HostPod, command: Sequence[str], *, has_stdin: bool, has_terminal: bool
) -> AttachedStreams:
    """Starts a command beside the process of a container. Raises RuntimeFailure."""
    if not command:
        raise RuntimeFailure("ExecError", "exec: the command is empty")
    with ExitStack() as on_error:
        stdio = ParentStdio(terminal=has_terminal, stdin=has_stdin)
        on_error.callback(stdio.close)
        descriptors = await stdio.open()
        readers = stdio.attach()
        try:
            try:
                control = pod.begin_exec(command, descriptors, has_terminal=has_terminal)
            finally:
                for descriptor in set(descriptors):
                    os.close(descriptor)
            reader, writer = await asyncio.open_connection(sock=control)
            on_error.callback(writer.close)
            problem = await reader.readline()
            if not problem:
                raise RuntimeFailure("ExecError", "the container has exited")
            if problem.strip():
                cause = decode_start_error(problem)
                failure = MissingProgramError if is_program_missing(cause, command[0]) else RuntimeFailure
                raise failure("ExecError", describe_start_error(cause, command[0]))
            stdio.receive_terminal()
        except OSError as error:
            raise RuntimeFailure("ExecError", f"the container has exited: {error}") from error
        cleanup = on_error.pop_all()

    async def wait() -> int:
        line = await reader.readline()
        await stdio.wait_closed(OUTPUT_S)
        stdio.close()
        return int(line or 128 + signal.SIGKILL)  # without a line, it was killed with its container

    async def close() -> None:
        with cleanup:
            await tasks.stop()

    tasks = Tasks(lambda error: None)  # the caller's wait raises the error
    return ProcessStreams(stdio, readers, tasks.start(wait(), "command of an exec"), close)
