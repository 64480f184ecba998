"""Compares two saved sweeps by their knees."""

from __future__ import annotations

from kvcluster.bench.plan import Plan, PlanError
from kvcluster.bench.report.compare import find_different_settings
from kvcluster.bench.report.sweep import SweepReport, build_sweep_text
from kvcluster.bench.sweep import Curve
from kvcluster.bench.sweep.settings import build_step_plan


def compare_sweeps_text(name_a: str, a: SweepReport, name_b: str, b: SweepReport) -> str:
    """Formats the knees of both sweeps, and their ratio if it has a meaning. The text has a trailing newline."""
    sections = [f"{name}\n{build_sweep_text(report)}" for name, report in ((name_a, a), (name_b, b))]
    return "\n".join([*sections, _describe_ratio(a, b)]) + "\n"


def _build_plan(curve: Curve, load: float) -> Plan:
    """Returns the plan that a step with this load would have had, from that of the nearest step."""
    nearest = min(curve.steps, key=lambda step: abs(step.load - load))
    if curve.sweep.vary == "load":  # the model of that step is already scaled
        load /= nearest.load
    return build_step_plan(nearest.result.plan, curve.sweep, load)


def _describe_ratio(a: SweepReport, b: SweepReport) -> str:
    if len(a.curves) != 1 or len(b.curves) != 1:
        return "No ratio: each sweep must have exactly one server."
    if a.vary != b.vary:
        return f"No ratio: one sweep varies {a.vary}, and the other {b.vary}."
    if set(a.slo) != set(b.slo):
        return "No ratio: the SLOs differ."
    (_, curve_a), (_, curve_b) = a.curves[0], b.curves[0]
    if not curve_a.knee or not curve_b.knee:
        return "No ratio: a sweep sustained no step."

    # The plans of two steps with the same load differ only in the settings that the user chose.
    # A load that both sweeps have run is best, because scaling a model rounds its counts.
    common_loads = {step.load for step in curve_a.steps} & {step.load for step in curve_b.steps}
    load = max(common_loads, default=max(curve_a.knee, curve_b.knee))
    try:
        plans = [_build_plan(curve, load) for curve in (curve_a, curve_b)]
    except PlanError:  # for example, the watchers of one sweep cannot be divided into the streams of the other
        return "No ratio: the workloads differ."
    if difference := next(find_different_settings(plans), None):
        return f"No ratio: {difference}."
    if curve_a.is_lower_bound or curve_b.is_lower_bound:
        return "No ratio: a knee is only a lower bound."
    return f"The second knee is {curve_b.knee / curve_a.knee:.2f} times the first."
