"""The lines about the environment, the server's metrics, elections and a backlog, which the reports share."""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.bench.backlog import MAX_GROWTH
from kvcluster.bench.measurements import Host, ServerMetrics
from kvcluster.bench.plan import WATCH_WORKLOADS
from kvcluster.bench.result import Result
from kvcluster.support.wording import pluralize


def describe_environment(result: Result) -> list[str]:
    """Returns report lines for the server's version, its unused endpoints, the host and its load."""
    lines = [f"Server version: {result.server_version}"] if result.server_version else []
    plan = result.plan
    if plan.workload not in WATCH_WORKLOADS and max(plan.conns, plan.workers) < len(plan.endpoints):
        lines.append(f"Not all of the {len(plan.endpoints)} endpoints got load: that needs as many --conns.")
    if result.watch is not None and result.watch.transport:
        lines.append(f"Transport: {result.watch.transport}")
    if result.watch is not None and result.watch.flow_control:
        lines.append(f"API Priority and Fairness: {result.watch.flow_control}")
    if result.host is not None:
        lines.append(describe_host(result.host))
        if result.host.other_cores is None:
            lines.append("It was not checked whether other processes used the CPUs.")
    if quota := result.cpu_quota:
        cores = "1 core" if quota.cores == 1 else f"{quota.cores:g} cores"
        lines.append(f"CPU quota: {cores}, used up in {pluralize(quota.throttled_periods, 'period')}")
    if result.watch is not None and result.clock_uncertainty_ms:
        lines.append(
            f"The workers' clocks were corrected by up to {result.clock_offset_ms:,.1f} ms. "
            f"The latencies of events are accurate to {result.clock_uncertainty_ms:,.1f} ms."
        )
    return lines


def describe_host(host: Host) -> str:
    loads = [f"{load:g}" for load in host.load if load is not None]
    load = f", load average {' before and '.join(loads)} after the run" if len(loads) == 2 else ""
    return f"Machine: {pluralize(host.cpus, 'CPU')}{load}, {host.system}, Python {host.python}"


def describe_server_metrics(server: ServerMetrics) -> list[str]:
    """Returns report lines with the highest values that a server reported, and with the reason if a reading failed."""
    formats: dict[str, Callable[[float], str]] = {
        "cpu_cores": "{:.2f} cores".format,
        "rss_mb": "{:,.0f} MB resident".format,
        "slow_watchers": lambda count: pluralize(round(count), "slow watcher"),
        "terminated_watchers": lambda count: pluralize(round(count), "terminated watcher"),
    }
    peaks = []
    for name, format_peak in formats.items():
        values = [sample[name] for sample in server.samples if sample[name] is not None]
        if values:
            peaks.append(format_peak(max(values)))
    lines = [f"/metrics of {server.endpoint}, at most: {', '.join(peaks)}"] if peaks else []
    if server.error:
        lines.append(f"/metrics of {server.endpoint} could not {'always ' if peaks else ''}be read: {server.error}")
    return lines


def describe_elections(result: Result) -> list[str]:
    """Returns a report line on whether the leader of an etcd changed, and when."""
    terms = result.raft_terms
    if terms is None:
        return []
    if terms.before is None or terms.elections is None:
        return ["It is unknown whether the leader changed: the cluster did not tell its Raft term, or lost its data."]
    if not terms.elections:
        return ["The leader did not change."]
    preparation = "while the keys were preloaded and the watchers opened" if result.watch else "before the load began"
    if terms.ready is None:
        moment = f"{preparation}, or during the run"
    elif terms.ready == terms.before:
        moment = "during the run"
    elif terms.ready == terms.before + terms.elections:
        moment = preparation
    else:
        moment = f"{preparation}, and during the run"
    return [f"The leader changed {moment}: the cluster held {pluralize(terms.elections, 'election')}."]


def describe_backlog(result: Result) -> list[str]:
    """Returns a report line if the server did not keep up with an open loop."""
    growth = result.latency_growth
    if growth <= MAX_GROWTH:
        return []
    return [f"Latency grew by {growth * 1e3:,.0f} ms per second: this rate builds a backlog."]
