"""Finds bugs in an operator: runs one scenario repeatedly, each time with one fault at a different point.

`kube.explore` runs it. This package exports the types of its result, and loads them on first use:

    from apiserver.explore import Exploration, Point, Run

Its modules are internal:

results           the data types: points, faults, runs, alarms and the result
hook              what `LocalCluster.explore` calls
explorer          drives an exploration: the references, the plan, and the runs with faults and checks
properties/       derives the checks of properties, and a scenario for the faults, from samples
planning/         the points, their faults, and the selection among them
running/          the engine for faults and checks: experiments, their runs and their verdicts
comparing/        the comparison of a run's state with those of the references
tolerances        the table of all that is ignored, or is only a warning
active_tolerances the tolerances and masks of one exploration
kopf              all that is specific to kopf
reporting/        alarms, warnings, the report and the artifacts
cluster_copy      a copy of the cluster, which reports the calls of the scenario
steps             reads the YAML scenario of `apiserver explore`
differences       what a comparison returns: differences, and what was not compared
paths             the typed path of a field
list_files        reads the steps, and the file of accepted alarms
rbac              the minimal RBAC roles that allow the requests of all runs

The operator's process and pod are those of `run_operator` (apiserver/testing/operator/).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:  # Declares the lazily imported names for type checkers and editors.
    from apiserver.explore._lazy_exports import *
else:
    __getattr__ = lazy_getattr(__name__)

__all__ = [
    "Alarm",
    "Check",
    "Difference",
    "DifferenceContent",
    "Exploration",
    "ExplorationError",
    "ExplorationInterrupted",
    "ExplorationWarning",
    "FieldCoverage",
    "LeftOut",
    "NotCompared",
    "ObjectName",
    "PlannedFault",
    "Point",
    "Role",
    "Run",
    "Segment",
    "Step",
]


def __dir__() -> list[str]:
    return __all__
