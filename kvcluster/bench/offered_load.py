"""Decides whether a run has put its planned load on the server. It is pure."""

from __future__ import annotations

import math

from kvcluster.bench.measurements import READS, WATCH_OPENS
from kvcluster.bench.plan import WATCH_WORKLOADS
from kvcluster.bench.result import Result

MIN_SENT_SHARE = 0.95
"""The fraction of its planned requests that a run must complete. The rest allows for late timers at the end of a run."""


def has_kept_rate(result: Result) -> bool:
    """Returns whether all clients had a fixed rate, and completed at least MIN_SENT_SHARE of their planned requests.

    A closed loop never counts: on a slow host it sends less, so the server has an easier task.
    """
    plan = result.plan
    if plan.workload not in WATCH_WORKLOADS:
        return bool(plan.rate) and _is_enough(result.operations, plan.rate * plan.sending_s)

    model = plan.build_model()
    write_rates = [writers.rate for writers in model.writers]
    read_rates = [readers.rate for readers in model.readers]
    rates = write_rates + read_rates
    if not rates or not all(rates):
        return False
    # Without a duration, the model has exactly one entry in `writers`.
    sending_s = plan.duration_s or plan.put_total / write_rates[0]
    writes = result.watch.puts if result.watch else 0
    reads = sum(result.series[name].operations for name in (READS, WATCH_OPENS) if name in result.series)
    return _is_enough(writes, sum(write_rates) * sending_s) and _is_enough(reads, sum(read_rates) * sending_s)


def _is_enough(completed: int, planned: float) -> bool:
    return completed >= MIN_SENT_SHARE * math.floor(planned)
