"""`apiserver scheduler simulate`: shows where the scheduler would place pods, and why, without a cluster."""

from __future__ import annotations

from pathlib import Path

from rich.console import Console

from apiserver.cli.overview import draw_bar, new_table
from apiserver.cli.simulate.input_files import load_input
from apiserver.scheduler import NodeInfo, Placement, PluginError, SchedulerConfig, Simulation
from kvcluster.cli.running import UsageError
from kvcluster.support.terminal import new_console


def _print_placements(console: Console, placements: list[Placement], with_scores: bool) -> None:
    has_devices = any(placement.devices for placement in placements)
    table = new_table("Pods", "POD", "NODE", *(["DEVICES"] if has_devices else ()), "WHY")
    table.columns[-1].no_wrap, table.columns[-1].overflow = False, "fold"
    for placement in placements:
        devices = ["\n".join(placement.devices)] if has_devices else []
        table.add_row(placement.pod, placement.node or "none", *devices, placement.why)
    console.print(table)
    for placement in [placement for placement in placements if with_scores and placement.scores]:
        plugins = [*dict.fromkeys(name for scores in placement.scores.values() for name in scores)]
        table = new_table(f"Scores for {placement.pod}", "PLUGIN", *placement.scores)
        for plugin in sorted(plugins):
            table.add_row(plugin, *(str(scores.get(plugin, 0)) for scores in placement.scores.values()))
        table.add_row("total", *(str(sum(scores.values())) for scores in placement.scores.values()))
        console.print(table)


def _print_nodes(console: Console, nodes: list[NodeInfo]) -> None:
    table = new_table("Requests of the pods on each node", "NODE", "CPU", "MEMORY", "PODS")
    for node in nodes:
        cpu, memory = (
            draw_bar(node.requested.get(name, 0), node.allocatable.get(name, 0)) for name in ("cpu", "memory")
        )
        table.add_row(node.name, cpu, memory, f"{len(node.pods)}/{node.allocatable.get('pods', 0)}")
    console.print(table)


def run_simulation(
    node_files: list[Path], pod_files: list[Path], config: SchedulerConfig, *, reschedule: bool, with_scores: bool
) -> int:
    """Prints the placements and notes. Returns the exit code: 1 if a pod is unschedulable. Raises UsageError.

    If `pod_files` is empty, pods and workloads are read from `node_files`.
    """
    try:
        given = load_input(node_files, pod_files, reschedule=reschedule)
        simulation = Simulation(given.nodes, given.pods, config, others=given.others, reschedule=reschedule)
    except (UsageError, PluginError) as cause:
        raise UsageError(str(cause)) from cause
    except (AttributeError, KeyError, TypeError, ValueError) as cause:
        raise UsageError(f"an object is not valid: {type(cause).__name__}: {cause}") from cause
    try:
        placements = simulation.run()
    except PluginError as cause:
        raise UsageError(str(cause)) from cause
    given.note("ignored, because the scheduler does not read them", simulation.ignored)
    console = new_console()
    _print_placements(console, placements, with_scores)
    _print_nodes(console, simulation.nodes)
    for note in given.notes:
        console.print(note, highlight=False, soft_wrap=True)
    last = {placement.pod: placement.node for placement in placements}
    return 0 if all(last.values()) else 1
