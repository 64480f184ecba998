"""Compares two scheduling policies on a trace of GPU jobs: prints waiting times and utilization, and plots them."""

from __future__ import annotations

import argparse
from collections import Counter
from itertools import accumulate
from pathlib import Path
from statistics import mean

from trace_replay import GPU, GPUS_PER_NODE, Run, generate_trace, read_trace, replay

from apiserver.scheduler import ProfileConfig, SchedulerConfig


def score_gpus(strategy: str) -> SchedulerConfig:
    """Returns the default profile, in which NodeResourcesFit scores GPUs instead of CPU and memory."""
    scoring = {"type": strategy, "resources": [{"name": GPU, "weight": 1}]}
    return SchedulerConfig(profiles=(ProfileConfig(args={"NodeResourcesFit": {"scoringStrategy": scoring}}),))


POLICIES = {"spreading": score_gpus("LeastAllocated"), "bin packing": score_gpus("MostAllocated")}


def waits_by_size(runs: list[Run]) -> dict[int, list[float]]:
    """Returns the waiting times in minutes, by the number of GPUs of the job."""
    sizes = sorted({run.job.gpus for run in runs})
    return {gpus: [run.wait_s / 60 for run in runs if run.job.gpus == gpus] for gpus in sizes}


def gpus_over_time(intervals: list[tuple[int, int, int]], end_s: int) -> list[int]:
    """Returns the sum of GPUs in each second, for intervals of (start, end, GPUs)."""
    changes: Counter[int] = Counter()
    for from_s, until_s, gpus in intervals:
        changes[from_s] += gpus
        changes[until_s] -= gpus
    return list(accumulate(changes[second] for second in range(end_s)))


def used_and_waiting(runs: list[Run]) -> tuple[list[int], list[int]]:
    """Returns the GPUs of the running jobs and of the waiting jobs in each second, until the last job ends."""
    end_s = max(run.end_s for run in runs)
    used = gpus_over_time([(run.start_s, run.end_s, run.job.gpus) for run in runs], end_s)
    waiting = gpus_over_time([(run.job.submit_s, run.start_s, run.job.gpus) for run in runs], end_s)
    return used, waiting


def summarize(runs: list[Run], capacity: int) -> dict[str, str]:
    """Returns one column of the table. `capacity` is the number of GPUs in the cluster."""
    used, waiting = used_and_waiting(runs)
    contended = [gpus for gpus, wanted in zip(used, waiting, strict=True) if wanted]
    return {
        **{
            f"mean wait, {gpus}-GPU jobs ({len(waits)})": f"{mean(waits):.1f} min"
            for gpus, waits in waits_by_size(runs).items()
        },
        "longest wait": f"{max(run.wait_s for run in runs) / 60:.1f} min",
        "jobs that waited": str(sum(run.wait_s > 0 for run in runs)),
        "last job ends after": f"{len(used) / 60:.0f} min",
        "GPU utilization": f"{mean(used) / capacity:.0%}",
        "GPU utilization while jobs wait": f"{mean(contended) / capacity:.0%}" if contended else "-",
    }


def format_table(results: dict[str, list[Run]], capacity: int) -> str:
    columns = [summarize(runs, capacity) for runs in results.values()]
    rows = [("", list(results)), *((label, [column[label] for column in columns]) for label in columns[0])]
    return "\n".join(f"{label:32}" + "".join(f"{cell:>14}" for cell in cells) for label, cells in rows)


def plot(results: dict[str, list[Run]], capacity: int, path: Path) -> None:
    """Draws a row for each policy: the GPUs of running and waiting jobs over time, and the waiting time of each job."""
    from matplotlib.figure import Figure  # noqa: PLC0415 - only --plot needs matplotlib

    figure = Figure(figsize=(10, 2.8 * len(results)), layout="constrained")
    rows = figure.subplots(len(results), 2, sharex="col", sharey="col", width_ratios=[3, 1], squeeze=False)
    for (policy, runs), (timeline, sizes) in zip(results.items(), rows, strict=True):
        used, waiting = used_and_waiting(runs)
        hours = [second / 3600 for second in range(len(used))]
        labels = ["running jobs", "waiting jobs"]
        timeline.stackplot(hours, used, waiting, labels=labels, colors=["#4477aa", "#ee9944"])
        timeline.axhline(capacity, color="black", linestyle="--", linewidth=1, label="capacity")
        timeline.set_title(policy, loc="left", fontweight="bold")
        timeline.set(ylabel="GPUs", xmargin=0)
        for gpus, waits in waits_by_size(runs).items():
            sizes.scatter([str(gpus)] * len(waits), waits, color="#cc6600", alpha=0.5, linewidths=0)
        sizes.set(ylabel="wait of each job (min)", xmargin=0.15)
    figure.legend(*rows[0][0].get_legend_handles_labels(), loc="outside upper center", ncols=3, frameon=False)
    rows[-1][0].set_xlabel("virtual time (h)")
    rows[-1][1].set_xlabel("GPUs of the job")
    figure.savefig(path, dpi=110)


def main(arguments: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trace", nargs="?", type=Path, help="a CSV file with the columns submit_s, duration_s and gpus")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the generated trace, if there is no file")
    parser.add_argument("--nodes", type=int, default=8, help=f"the number of nodes, each with {GPUS_PER_NODE} GPUs")
    parser.add_argument("--plot", type=Path, metavar="FILE.png", help="also draw a plot; needs matplotlib")
    options = parser.parse_args(arguments)
    if options.nodes < 1:
        parser.error("--nodes must be at least 1")
    try:
        trace = read_trace(options.trace) if options.trace else generate_trace(options.seed)
    except (OSError, ValueError) as cause:
        parser.error(str(cause))
    results = {name: replay(trace, policy, options.nodes) for name, policy in POLICIES.items()}
    capacity = options.nodes * GPUS_PER_NODE
    print(format_table(results, capacity))
    if options.plot:
        plot(results, capacity, options.plot)


if __name__ == "__main__":
    main()
