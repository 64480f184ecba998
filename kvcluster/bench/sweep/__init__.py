"""Sweeps: series of load tests that find the knee, the highest load at which a server meets an SLO.

settings   what is varied, and the plan of each step     search   chooses the next load, without I/O
steps      decides whether a step was sustained          runner   runs the steps and returns the curve
"""

from kvcluster.bench.sweep.runner import Curve, run_sweep
from kvcluster.bench.sweep.settings import Sweep
from kvcluster.bench.sweep.steps import Step
