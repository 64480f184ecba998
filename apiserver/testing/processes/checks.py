"""Calls the probes and hooks of a process's container, with the code of real nodes (nodes/handlers.py)."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import Literal

from apiserver.client import AnyObject
from apiserver.features import using_features
from apiserver.nodes.handlers import HandlerTarget, run_handler
from apiserver.nodes.pods import PROBE_ERROR, PROBE_WARNING, ActionFailure, describe_timeout
from apiserver.nodes.prober import TIMED_OUT
from apiserver.nodes.runtime import AttachedStreams
from apiserver.sandbox.host_pod import find_host_support
from apiserver.testing.processes.exec_command import MissingProgramError
from apiserver.testing.processes.process_pod import ProcessPod
from apiserver.testing.processes.readiness import ProbeField, ProbeResult
from kvcluster.support.timing import unpatched

NOT_FOUND = 127
"""The exit code of a shell whose command is missing."""
OBJECT_VOLUMES = {"configMap", "secret", "projected"}
"""The types of volumes whose files are all known. Another volume may be filled by an init container that does not run here."""
_PATH = re.compile(r"""/[^\s:"']+""")


class _Call:
    """The `HandlerRuntime` for one call. It notes what a kubelet does not tell apart."""

    def __init__(self, pod: ProcessPod) -> None:
        self.has_connected = self.was_port_open = self.lacks_program = False
        self._pod = pod
        self._command: AttachedStreams | None = None

    async def connect(
        self, sandbox_id: str, port: int, host: str = ""
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        self.was_port_open = (host, port) in self._pod.probed_ports
        try:
            connection = await self._pod.dial_probe(host, port)
        except ConnectionRefusedError:
            raise ConnectionRefusedError("connection refused") from None  # a kubelet's words, and not asyncio's
        self.has_connected = True
        self._pod.probed_ports.add((host, port))
        return await asyncio.open_connection(sock=connection)

    async def exec(self, container_id: str, command: Sequence[str]) -> AttachedStreams:
        self.has_connected = True
        try:
            self._command = await self._pod.execute(command, False, False)
        except MissingProgramError:
            self.lacks_program = True
            raise
        return self._command

    async def run(self, field: str, handler: AnyObject, timeout_s: float) -> ActionFailure | None:
        """Returns the failure of a probe or a hook. One whose program the host lacks is assumed for the test's own command."""
        pod, container = self._pod, self._pod.plan.container
        target = HandlerTarget(self, "", pod.address, "", container, pod.cluster.timers)
        with using_features(pod.cluster.api_server.registry.features):
            failure = await run_handler(target, handler, timeout_s, is_hook=not field.endswith("Probe"))
        if failure is None or failure.reason == PROBE_WARNING:
            return None
        if self._command is not None and not failure.reason and not _is_timeout(failure, handler, timeout_s):
            self.lacks_program = await self._command.wait() == NOT_FOUND
        if self.lacks_program and not pod.program.is_as_written and not await self._lacks_own_file(failure.message):
            pod.warn(
                f"the {field} of the container {container['name']} counted as passed, because the host lacks its program: "
                f"{failure.message.strip()}. Install that program, or add its directory to the PATH."
            )
            return None
        return failure._replace(message=failure.message.strip() or "its command has failed")

    async def _lacks_own_file(self, message: str) -> bool:
        """Whether a message names a file that one of the pod's ConfigMaps or Secrets should have, and does not.

        That is a mistake of the manifest, and not a difference between the host and the image.
        """
        plan = self._pod.plan
        volumes = {volume["name"] for volume in plan.pod["spec"].get("volumes") or () if volume.keys() & OBJECT_VOLUMES}
        mounts = [mount["mountPath"] for mount in plan.container.get("volumeMounts") or () if mount["name"] in volumes]
        for path in _PATH.findall(message):
            if any(PurePosixPath(path).is_relative_to(mount) for mount in mounts):
                test = await self._pod.execute(["test", "-e", path], False, False)
                if await test.wait() != 0:
                    return True
        return False


def _is_timeout(failure: ActionFailure, handler: AnyObject, timeout_s: float) -> bool:
    """The message of a command that has failed is its output, which may tell of a timeout of its own."""
    if "exec" in handler:
        return failure.message == describe_timeout(handler["exec"].get("command") or (), timeout_s)
    return TIMED_OUT in failure.message


async def call_probe(pod: ProcessPod, field: ProbeField) -> ProbeResult:
    """Calls one probe of the pod's container."""
    call, probe = _Call(pod), pod.plan.container[field]
    failure = await call.run(field, probe, probe["timeoutSeconds"])
    if failure is None:
        return ProbeResult()
    is_error = failure.reason == PROBE_ERROR
    is_port_closed = not call.has_connected and not is_error
    is_timeout = _is_timeout(failure, probe, probe["timeoutSeconds"])
    return ProbeResult(failure.message, call.has_connected, is_port_closed, is_timeout, call.was_port_open, is_error)


async def call_hook(pod: ProcessPod, name: Literal["postStart", "preStop"], timeout_s: float = 0.0) -> str:
    """Runs a hook of the pod's container, if it has that. Returns its failure, or "". A `timeout_s` of 0 sets no limit."""
    handler = (pod.plan.container.get("lifecycle") or {}).get(name)
    if not handler:
        return ""
    if "sleep" in handler:
        await unpatched.sleep(min(handler["sleep"].get("seconds") or 0, timeout_s or float("inf")))
        return ""
    if "exec" in handler and not find_host_support().has_own_processes:
        return ""  # It may signal process 1, or every process of a name, and those would be the host's.
    failure = await _Call(pod).run(f"{name} hook", handler, timeout_s)
    return "" if failure is None else failure.message
