"""A faster clock for the operator and its cluster, so that a retry timer of a minute takes seconds.

The operator runs with libfaketime, which intercepts the C library's functions for time. Go does not call these. Some
versions also miss a function, and then a timed wait never ends. So only a run at normal speed can give an alarm.
"""

from __future__ import annotations

import mmap
import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from kvcluster.support.timing import unpatched

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend

MAX_RATE = 100
"""At this rate, a client's timeout of ten seconds already expires during a short stall of the host."""
LEFTOVERS = ("/dev/shm/faketime_shm_{pid}", "/dev/shm/sem.faketime_sem_{pid}")
"""What libfaketime leaves behind if its process is killed. Its README says that a later process with that ID then fails."""
GO_MARKER = b"\xff Go buildinf:"
"""The start of the build information in each Go binary. Source: Go's package debug/buildinfo."""


class FasterClock(NamedTuple):
    """The rate of a faster clock, and libfaketime as LD_PRELOAD names it."""

    rate: float
    libfaketime: str

    def build_variables(self, env: Mapping[str, str], now_s: float) -> dict[str, str]:
        """Returns the variables that make a process start at the cluster's time, `now_s`, and continue at this rate."""
        return {
            "LD_PRELOAD": ":".join(filter(None, (env.get("LD_PRELOAD"), self.libfaketime))),
            "FAKETIME": f"{round(now_s - unpatched.time()):+d} x{self.rate:g}",
            "FAKETIME_DONT_RESET": "1",  # children continue the clock of their parent
        }


def find_faster_clock(rate: float, operator: Sequence[str]) -> FasterClock | None:
    """Returns the clock with this rate; None for 1.

    Raises:
        ValueError: The rate is invalid, the operator is written in Go, or libfaketime is missing.
    """
    if isinstance(rate, bool) or not isinstance(rate, int | float) or not 1 <= rate <= MAX_RATE:
        raise ValueError(f"clock_rate {rate!r}: it must be a number from 1 to {MAX_RATE}")
    if rate == 1:
        return None
    if is_go(operator[0]):
        raise ValueError(f"clock_rate {rate:g}: {operator[0]} is written in Go, whose clock libfaketime cannot change")
    if not (library := _find_library()):
        raise ValueError(
            f"clock_rate {rate:g} needs Linux, and the command faketime of libfaketime: apt-get install faketime"
        )
    return FasterClock(rate, library)


def set_cluster_rate(cluster: LocalBackend, rate: float) -> None:
    """Makes the cluster's clock keep step with an operator's. With `time="manual"`, it still stands still."""
    cluster.clock.set_rate(rate)


def _find_library() -> str:
    """Asks the command `faketime` for its library for programs with threads. Returns "" if there is none."""
    if (command := shutil.which("faketime")) is None:
        return ""
    env = {name: value for name, value in os.environ.items() if name != "LD_PRELOAD"}
    arguments = [command, "-m", "-f", "+0", "printenv", "LD_PRELOAD"]
    return subprocess.run(arguments, env=env, capture_output=True, text=True, check=False).stdout.strip()


def is_go(executable: str) -> bool:
    """Returns whether an executable is a Go binary, as `go` itself is. A script that starts one is not recognized."""
    try:
        with open(shutil.which(executable) or "", "rb") as file:
            content = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    except OSError, ValueError:
        return False
    with content:
        return content.find(GO_MARKER) >= 0
