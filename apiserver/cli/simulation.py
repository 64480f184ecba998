"""`apiserver scheduler simulate`: shows where the scheduler would place pods, and why, without a cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml
from rich.console import Console

from apiserver.cli.overview import draw_bar, new_table
from apiserver.scheduler import NodeInfo, Placement, PluginError, PodInfo, SchedulerConfig, Simulation
from kvcluster.cli.running import UsageError
from kvcluster.process.user_files import read_file
from kvcluster.terminal import new_console


def _read(path: Path, kind: str) -> list[dict[str, Any]]:
    """Returns the objects in a file, with Lists flattened. `kind` is the default kind. Raises UsageError."""
    try:
        loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
        documents = [each for each in yaml.load_all(read_file(path), loader) if each]
        objects = [{"kind": kind, **item} for each in documents for item in each.get("items", [each])]
        if not all(isinstance(each["metadata"], dict) for each in objects):
            raise TypeError("metadata is not a mapping")
        return objects
    except (OSError, UnicodeDecodeError, yaml.YAMLError) as cause:
        raise UsageError(f"{path}: {cause.strerror if isinstance(cause, OSError) else cause}") from cause
    except (KeyError, TypeError, AttributeError):
        raise UsageError(f"{path}: this is not a file of Kubernetes objects") from None


def _validate(nodes: list[dict[str, Any]], pods: list[dict[str, Any]]) -> None:
    """Raises UsageError for the first object that the scheduler cannot parse."""
    for obj, parse in [*((node, NodeInfo) for node in nodes), *((pod, PodInfo) for pod in pods)]:
        try:
            parse(obj if "name" in obj["metadata"] else {**obj, "metadata": {**obj["metadata"], "name": "?"}})
        except (AttributeError, KeyError, TypeError, ValueError) as cause:
            name = f"{obj['kind'].lower()}/{obj['metadata'].get('name', '')}"
            raise UsageError(f"{name} is not valid: {type(cause).__name__}: {cause}") from cause


def _print_placements(console: Console, placements: list[Placement], with_scores: bool) -> None:
    has_devices = any(placement.devices for placement in placements)
    table = new_table("Pods", "POD", "NODE", *(["DEVICES"] if has_devices else ()), "WHY")
    table.columns[-1].no_wrap, table.columns[-1].overflow = False, "fold"
    for placement in placements:
        devices = ["\n".join(placement.devices)] if has_devices else []
        table.add_row(placement.pod, placement.node or "none", *devices, placement.why)
    console.print(table)
    for placement in [each for each in placements if with_scores and each.scores]:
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
    """Prints the placements. Returns the exit code: 1 if a pod is unschedulable. Raises UsageError.

    If `pod_files` is empty, the pods are read from `node_files`.
    """
    node_file_objects = [obj for path in node_files for obj in _read(path, "Node")]
    pod_file_objects = [obj for path in pod_files for obj in _read(path, "Pod")] if pod_files else node_file_objects
    nodes = [obj for obj in node_file_objects if obj["kind"] == "Node"]
    pods = [obj for obj in pod_file_objects if obj["kind"] == "Pod"]
    if not nodes:
        raise UsageError(f"there is no node in {', '.join(map(str, node_files))}")
    objects = node_file_objects if pod_file_objects is node_file_objects else [*node_file_objects, *pod_file_objects]
    others = [obj for obj in objects if obj["kind"] not in ("Node", "Pod")]
    _validate(nodes, pods)
    try:
        simulation = Simulation(nodes, pods, config, others=others, reschedule=reschedule)
    except PluginError as cause:
        raise UsageError(str(cause)) from cause
    except (AttributeError, KeyError, TypeError, ValueError) as cause:
        raise UsageError(f"an object is not valid: {type(cause).__name__}: {cause}") from cause
    placements = simulation.run()
    console = new_console()
    _print_placements(console, placements, with_scores)
    _print_nodes(console, simulation.nodes)
    last = {placement.pod: placement.node for placement in placements}
    return 0 if all(last.values()) else 1
