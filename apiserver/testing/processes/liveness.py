"""Decides what the startup and liveness probes of a real process add up to. It does no I/O and reads no clock.

    postStart hook ──▶ startup probe ──passes──▶ liveness probe ──fails `failureThreshold` times──▶ restart

Only a failure that cannot come from the host counts. A timeout does not, because the process may be in a debugger. A refused
connection counts once the container has been ready. And while a process is still starting, nothing counts as long as it computes
or waits for a CPU.

If the command is the test's own, it may lack the flag for a port. So a port that has never been open only causes a warning.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.objects import api
from apiserver.testing.processes.readiness import ProbeResult

FIRST_LIVENESS_S = 1.0
"""When the liveness probe is first called at the earliest. A kubelet's first call comes within one period of the start."""


class Liveness(NamedTuple):
    """The state of the liveness probe of one process.

    Attributes:
        has_port_opened: Whether the process has ever accepted a probe at the port of this one.
        failures: How many probes in a row have failed, including those at a port that has never been open.
    """

    has_port_opened: bool = False
    failures: int = 0


def record_liveness(
    state: Liveness, result: ProbeResult, *, has_been_ready: bool = True, is_computing: bool = False
) -> Liveness:
    """Returns the state after a probe. `is_computing` is whether the process has needed a CPU just before it."""
    if (result.has_connected or result.was_port_open) and not state.has_port_opened:
        state = state._replace(has_port_opened=True, failures=0)
    if not result.failure:
        return state._replace(failures=0)
    is_starting = not has_been_ready or not state.has_port_opened
    if (
        result.is_timeout
        or result.is_error
        or (result.is_port_closed and not has_been_ready)
        or (is_starting and is_computing)
    ):
        return state
    return state._replace(failures=state.failures + 1)


def find_startup_limit_s(probe: api.Probe) -> float:
    """Returns after how long a kubelet restarts a container that fails this startup probe."""
    return probe.get("initialDelaySeconds", 0) + probe["failureThreshold"] * probe["periodSeconds"]


def describe_closed_port(container: api.Container, kind: str, failure: str) -> str:
    """Returns the warning about a "startup" or "liveness" probe whose port has never been open."""
    return (
        f"the {kind} probe of the container {container['name']} counted as passed, because its port never opened: {failure}. "
        "A kubelet would restart the container. Let the process listen on that port at all addresses, or remove the probe."
    )
