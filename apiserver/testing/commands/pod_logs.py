"""Chooses a pod for `logs`, and reads the log. Upstream: kubectl/pkg/polymorphichelpers."""

from __future__ import annotations

import math

from apiserver.client import Client, Object, is_deleting, is_ready
from apiserver.objects.meta import format_time, label_selector_of
from kvcluster.harness.gaps import LogGaps, build_gap_error
from kvcluster.support.errors import IncompleteRecordError


async def find_newest_pod(client: Client, workload: Object, *, must_run: bool = False) -> Object:
    """Returns the newest pod that a workload or a Service selects, preferably one that is not terminating.

    With `must_run`, a pod that is ready, or else one that is running, comes before a newer one.

    Raises ValueError if the object has no selector, and LookupError if it has no pods.
    """
    metadata, selector = workload["metadata"], (workload.get("spec") or {}).get("selector")
    reference = f"{workload['kind'].lower()}/{metadata['name']}"
    if not selector or not isinstance(selector, dict):
        raise ValueError(
            f"{reference} has no {'containers' if must_run else 'logs'}: it is not a pod, and selects no pods"
        )
    if not selector.keys() & {"matchLabels", "matchExpressions"}:
        selector = {"matchLabels": selector}
    pods, _ = await client.list_all("pods", metadata.get("namespace"), label_selector=str(label_selector_of(selector)))
    if not pods:
        raise LookupError(f"{reference} has no pods")

    def rank(pod: Object) -> tuple[bool, bool, bool, str]:
        is_running = must_run and pod["status"].get("phase") == "Running"
        return not is_deleting(pod), is_running and is_ready(pod), is_running, pod["metadata"]["creationTimestamp"]

    return max(pods, key=rank)


async def read_log(client: Client, pod: Object, container: str, *, previous: bool, since: float | None) -> str:
    """Returns the log of a container. Raises StatusError."""
    metadata = pod["metadata"]
    lines = client.logs(metadata["name"], metadata["namespace"], container=container, previous=previous, since=since)
    return "".join([f"{line}\n" async for line in lines])


def check_log_gap(gaps: LogGaps, pod: Object, container: str, since: float | None) -> None:
    """Raises IncompleteRecordError if `read_log` would have returned lines that were dropped or never simulated."""
    if since is not None:
        since = math.floor(since)  # the API has only whole seconds
    if gaps.cut_off_s < math.inf and (since is None or since <= gaps.finished_s):
        raise IncompleteRecordError(
            f"the script of the container {container} in pod/{pod['metadata']['name']} does too much to be simulated, "
            f"so its output from {format_time(gaps.cut_off_s)} on is unknown, and the result could be wrong. "
            "Read the log before kube.now_s() reaches that time, or let the script do less "
            "(a loop runs at most 2,000 times, so give it a longer sleep), or run the script on real nodes"
        )
    gap = gaps.dropped
    if gap.affects(since):
        end_of_second_s = math.floor(gap.until_s) + 0.999_999
        loss = f"the log of the container {container} in pod/{pod['metadata']['name']} dropped {gap.size} of its lines"
        remedy = "raise ApiServerConfig(max_log_lines=…), which is --max-log-lines of `apiserver up`"
        raise build_gap_error(loss, end_of_second_s, remedy)
