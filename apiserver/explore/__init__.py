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

docs/explore-reference.md defines the terms of the report, such as sample, check and reference. The code also uses these:

case          A test case: one fault or check that needs a verdict. That may take several runs, since a failure must be
              confirmed.
experiment    The plan of one run: its steps, its trials, and the state to expect at each checkpoint.
trial         One attempt at a case within an experiment. Several trials can share a run, one after another.
checkpoint    The moment before the first step or after any step, at which a run waits for an idle operator and compares the
              state. Nothing is restored from it.
profile       How the operator behaves in the references, such as what it watches and how long it pauses. It tells other runs
              how long to wait. It is not a CPU profile.
vacuous       Said of a case whose pass proves nothing, such as the change of a field that has no effect.
"""

from __future__ import annotations

lazy from apiserver.explore.differences import Difference, DifferenceContent, NotCompared, ObjectName
lazy from apiserver.explore.paths import Role, Segment
lazy from apiserver.explore.results import (
    Alarm,
    Check,
    Exploration,
    ExplorationError,
    ExplorationInterrupted,
    ExplorationWarning,
    FieldCoverage,
    LeftOut,
    PlannedFault,
    Point,
    Run,
    Step,
)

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
