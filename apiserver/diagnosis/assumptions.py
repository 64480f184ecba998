"""Lists the simulated containers whose outcome is only assumed, for the report on a failed test and for `apiserver run`.

The node writes its assumptions into the container's log (nodes/simulated/container_logs.py), where this module reads them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import aclosing, suppress

from apiserver.client import Client, Object, key_of
from apiserver.diagnosis.crashes import is_simulated
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.nodes.simulated.annotations import ASSUMING
from kvcluster.support.terminal import sanitize_line
from kvcluster.support.timing.timeouts import response_timeout

MAX_LINES = 20
"""The containers that are listed, those of the newest pods first. Further ones are counted, so that the report stays short."""
TIMEOUT_S = 5.0
"""The time for all requests. The cluster of a failed test may be down, and the report should not wait for it."""
FIRST_LINES = 2
"""The assumptions are in one of the first lines of a log."""


async def describe_assumptions(client: Client) -> str:
    """Returns a heading and a line for each container, or "" if nothing was assumed.

    The replicas of a workload get one line. Logs that cannot be read are counted. No error is raised, so that this function
    cannot change the result of a test.
    """
    lines: list[str] = []
    unread = 0
    with suppress(StatusError, ServerUnreachableError, TimeoutError):
        async with response_timeout(TIMEOUT_S):
            pods, _ = await client.list_all("pods")
            containers: dict[tuple[str, str], Object] = {}
            for pod in sorted(pods, key=lambda pod: pod["metadata"]["creationTimestamp"], reverse=True):
                owner = (pod["metadata"].get("ownerReferences") or [pod["metadata"]])[0]
                for name in _find_candidates(pod):
                    containers.setdefault((owner["uid"], name), pod)
            unread = len(containers)
            for (_, name), pod in containers.items():
                with suppress(StatusError):  # for example, the pod has been deleted meanwhile
                    if assumptions := await _read_assumptions(client, pod, name):
                        lines.append(f"pod {key_of(pod)}, container {name}: {assumptions}")
                    unread -= 1
    if len(lines) > MAX_LINES:
        lines[MAX_LINES:] = [f"and {len(lines) - MAX_LINES} more"]
    if unread:
        lines.append(f"perhaps more: the logs of {unread} of {len(containers)} containers could not be read")
    if not lines:
        return ""
    heading = "Only assumed, because simulated pods run nothing (see --runtime process):"
    return "\n  ".join([heading, *lines]) + "\n"


def _find_candidates(pod: Object) -> Iterator[str]:
    """Yields the simulated containers that have a command or have exited. The others simply run."""
    for field in ("initContainer", "container"):
        specs = {spec["name"]: spec for spec in pod["spec"].get(f"{field}s") or ()}
        for status in (pod.get("status") or {}).get(f"{field}Statuses") or ():
            spec = specs.get(status["name"], {})
            if is_simulated(status) and (spec.get("command") or spec.get("args") or "terminated" in status["state"]):
                yield status["name"]


async def _read_assumptions(client: Client, pod: Object, container: str) -> str:
    log = client.logs(pod["metadata"]["name"], pod["metadata"]["namespace"], container=container)
    async with aclosing(log):
        for _ in range(FIRST_LINES):
            line = await anext(log, "")
            if line.startswith(ASSUMING):
                return sanitize_line(line.removeprefix(ASSUMING))
    return ""
