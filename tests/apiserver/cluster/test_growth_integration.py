"""The work for a change does not grow with unrelated objects, and idle work grows at most linearly.

A failure shows "caller > callee" with the counts in the small and in the large namespace. Replace that scan with an index,
or add it to EXCEPTIONS in growth_process.py, with its reason.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from kvcluster.version import build_version
from tests.apiserver.cluster import growth_process
from tests.apiserver.cluster.growth_process import CHANGES, LARGE, SMALL, Work
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.skipif(
    build_version().endswith("compiled"), reason="does not apply: needs the pure Python build"
)

LEFT_OUT = ["certificatesigningrequests", "storageversionmigrations", "validatingadmissionpolicies"]
"""The watched resources that the cluster lacks. Their controllers read no object of a namespace, except for a migration,
which has to rewrite them all.
"""


def find_growth(small: Work, large: Work, factor: float) -> dict[str, tuple[int, int]]:
    """Returns the counts that have grown by more than `factor`, and by at least one for each added application."""
    grown = {}
    for call, count in large.items():
        if not small[call]:
            continue  # another path, such as a cache miss; a scan also visits the small namespace
        if count > factor * small[call] and count - small[call] >= LARGE - SMALL:
            grown[call] = (small[call], count)
    return grown


def test_work_does_not_grow_with_the_namespace():
    output = subprocess.check_output(
        [sys.executable, "-m", growth_process.__name__],
        cwd=Path(__file__).parents[3],
        env={**os.environ, "PYTHONHASHSEED": "0"},
        timeout=3 * WAIT_S,
    )
    small, large = json.loads(output)
    assert large["missing"] == LEFT_OUT, "add each kind that a controller watches to full_namespace.py"

    # Quadratic work grows 49 times, and linear work 7 times, or a little more if the small namespace has a shortcut.
    small_idle, large_idle = Counter(small["idle"]), Counter(large["idle"])
    growth = {"idle": find_growth(small_idle, large_idle, 2 * LARGE / SMALL)}
    for change in CHANGES:
        small_work = Counter(small["changes"][change]) - small_idle
        large_work = Counter(large["changes"][change]) - large_idle
        assert small_work.total() > small_idle.total() / 10, f"{change} had no effect"
        # A scan grows about 4 times, from 2 applications to 8. Another order of events adds a few reconciles.
        growth[change] = find_growth(small_work, large_work, 2)

    lines = [f"{step}: {call} {counts}" for step, grown in growth.items() for call, counts in grown.items()]
    assert not lines, "\n".join(lines)
