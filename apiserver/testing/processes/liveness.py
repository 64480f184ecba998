"""Decides what the startup and liveness probes of a real process add up to. It does no I/O and reads no clock.

    startup probe ──passes──▶ the container has been ready ──▶ liveness probe ──fails `failureThreshold` times──▶ restart

Only a failure that cannot come from the host counts. A timeout does not, because the process may be in a debugger. A port that
has never been open does not, because the command may lack a flag for it. A startup probe only keeps the container unready, as
a slow host would exceed its limit.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.objects import api
from apiserver.testing.processes.readiness import ProbeResult

MAX_STARTUP_WAIT_S = 10.0
"""How long a startup probe whose port has never been open keeps its container unready at most."""


class Liveness(NamedTuple):
    """The state of the liveness probe of one process.

    Attributes:
        has_port_opened: Whether the process has ever accepted a probe at the port of this one.
        is_armed: Whether failures count. After a startup probe that cannot be called, they do only after a success.
        failures: How many probes in a row have failed, including those at a port that has never been open.
    """

    has_port_opened: bool = False
    is_armed: bool = True
    failures: int = 0


def record_liveness(state: Liveness, result: ProbeResult) -> Liveness:
    """Returns the state after a probe."""
    if (result.has_connected or result.was_port_open) and not state.has_port_opened:
        state = state._replace(has_port_opened=True, failures=0)
    if not result.failure:
        return state._replace(is_armed=True, failures=0)
    if result.is_timeout or not state.is_armed:
        return state
    return state._replace(failures=state.failures + 1)


def find_startup_limit_s(probe: api.Probe) -> float:
    """Returns after how long a kubelet restarts a container that fails this startup probe."""
    return probe.get("initialDelaySeconds", 0) + probe["failureThreshold"] * probe["periodSeconds"]


def find_startup_wait_s(probe: api.Probe) -> float:
    """Returns how long to wait for the port of a startup probe: as long as a kubelet would, within a limit."""
    return min(find_startup_limit_s(probe), MAX_STARTUP_WAIT_S)


def describe_closed_port(container: api.Container, kind: str, failure: str) -> str:
    """Returns the warning about a "startup" or "liveness" probe whose port has never been open."""
    return (
        f"the {kind} probe of the container {container['name']} counted as passed, because its port never opened: {failure}. "
        "A kubelet would restart the container. Let the process listen on that port at all addresses, or remove the probe."
    )
