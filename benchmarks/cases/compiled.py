"""What the compiled build saves: two other cases run on the pure build of this checkout, and on the build of `make fast`."""

from __future__ import annotations

import subprocess
from functools import partial
from pathlib import Path

from benchmarks.case import ROOT, Case, Figures, Row, Side
from benchmarks.cases import kubernetes, ordinary
from benchmarks.servers import python_with

MEASURES = (ordinary.measure, partial(kubernetes.measure, "api"))
TITLES = {**ordinary.PHASES, **kubernetes.SCENARIOS["api"].phases}


def find_compiled_packages() -> Path:
    """Returns the directory into which `make fast` has installed the packages. Raises RuntimeError."""
    for packages in ROOT.glob("build/fast/lib/python3*/site-packages"):
        # Another version of Python would import the sources that lie beside the compiled modules.
        if "compiled" in subprocess.check_output([*python_with(packages), "-m", "kvcluster", "--version"], text=True):
            return packages
    raise RuntimeError("build/fast has no compiled build for this Python: run `make fast` with the PYTHON of .venv")


def measure(side: Side) -> Figures:
    if side.packages != ROOT:  # another commit has no compiled build
        return {}
    compiled_side = side._replace(packages=find_compiled_packages())
    figures = {}
    for measure_phases in MEASURES:
        pure, compiled = measure_phases(side), measure_phases(compiled_side)
        figures.update({name: pure[name] / compiled[name] for name in pure if name.endswith(" cpu_us")})
    return figures


CASE = Case(
    "compiled",
    "What does the compiled build save?",
    measure,
    describe_peer=None,
    rows=[Row(f"{phase} cpu_us", title, "×") for phase, title in TITLES.items()],
    pairs=2,
)
