"""The exponential backoff between a Job's pod failures and its next pod.

Failures are recorded, so that deleting failed pods does not shorten the backoff.

Upstream: pkg/controller/job/backoff_utils.go.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.client import find_condition, is_deleting
from apiserver.objects import api
from apiserver.objects.meta import parse_time
from kvcluster.support.timing.clock import backoff_s

INITIAL_BACKOFF_S, MAX_BACKOFF_S = 10.0, 600.0
"""Upstream's DefaultJobPodFailureBackOff and MaxJobPodFailureBackOff."""


class JobBackoff(NamedTuple):
    """The number of pod failures since the last success, and the time of the last one, in seconds since the epoch."""

    failures: int = 0
    last_s: float = 0.0

    def wait_s(self, now_s: float) -> float:
        """Returns the seconds until the next pod may be created: 10 s after a failure, doubled for each further one."""
        if not self.failures:
            return 0.0
        return self.last_s + backoff_s(self.failures, INITIAL_BACKOFF_S, MAX_BACKOFF_S) - now_s

    def with_finished_pods(self, succeeded_s: list[float], failed_s: list[float]) -> JobBackoff:
        """Returns the backoff after more pods have finished at these times."""
        if succeeded_s:
            failed_s = [time_s for time_s in failed_s if time_s > max(succeeded_s)]
            return JobBackoff(len(failed_s), max(failed_s, default=0.0))
        return JobBackoff(self.failures + len(failed_s), max(failed_s)) if failed_s else self


NO_BACKOFF = JobBackoff()


def finished_s(pod: api.Pod) -> float:
    """Returns when a pod finished, in seconds since the epoch, from the best timestamp available."""
    containers = (pod.get("status") or {}).get("containerStatuses") or ()
    times = [((container.get("state") or {}).get("terminated") or {}).get("finishedAt") for container in containers]
    if times and all(times):
        return max(parse_time(time) for time in times if time)
    ready, metadata = find_condition(pod, "Ready") or {}, pod["metadata"]
    if ready.get("status") == "False" and ready.get("lastTransitionTime"):
        return parse_time(ready["lastTransitionTime"])
    if is_deleting(pod):
        return parse_time(metadata["deletionTimestamp"]) - float(metadata.get("deletionGracePeriodSeconds") or 0)
    return parse_time(metadata["creationTimestamp"])
