"""`apiserver watch`: streams a cluster's activity, one line for each change.

kube-scheduler            binds    pod/web-7957                          to node-1
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from typing import NamedTuple

from rich.text import Text

from apiserver.cli.clusters import run_on_cluster
from apiserver.cli.options import ClusterFlags
from apiserver.client import Client, discover
from apiserver.diagnosis.activity import Activity, describe_change
from apiserver.diagnosis.changes import Changes, ObjectChange
from apiserver.diagnosis.health import check_health
from apiserver.errors import ORDINARY_ERRORS
from apiserver.objects.meta import format_local_time
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.terminal import echo, new_console, sanitize_line

RESOURCES = {
    "Node": "nodes",
    "CronJob": "batch/v1/cronjobs",
    "Deployment": "apps/v1/deployments",
    "ReplicaSet": "apps/v1/replicasets",
    "StatefulSet": "apps/v1/statefulsets",
    "DaemonSet": "apps/v1/daemonsets",
    "Job": "batch/v1/jobs",
    "Pod": "pods",
    "ResourceClaim": "resource.k8s.io/v1/resourceclaims",
    "Service": "services",
    "EndpointSlice": "discovery.k8s.io/v1/endpointslices",
}
"""The watched resources, by kind. Owners come before their dependents."""
WIDTHS = (28, 10, 36, 0)
"""The column widths of actor, verb, object and detail."""
MAX_HISTORY_LINES = 20
"""The number of lines of recent history that are printed first."""
Callbacks = list[Callable[[], None]]

HEALTH_CHECK_S = 0.5
STYLES = {"scheduler": "magenta", "controller": "blue", "kubelet": "green"}


class Filter(NamedTuple):
    """Selects the changes to show.

    Attributes:
        object: A resource such as "pods", or an object such as "deployment/web", which includes its dependents.
        namespace: None means all namespaces.
        actor: A case-insensitive substring of the author's name.
    """

    object: str
    namespace: str | None
    actor: str


class _ObjectSelector:
    """Selects the objects of a resource, or one object with its dependents.

    Dependents are, for example, a Deployment's ReplicaSets and their pods, or the pods on a node.
    """

    def __init__(self, kind: str, name: str) -> None:
        self._kind, self._name = kind, name
        self._uids: set[str] = set()
        self.has_existed = not name
        """Whether the object exists, or has existed."""

    def matches(self, change: ObjectChange) -> bool:
        """Whether a change is selected.

        Call this for every change. It records the UIDs of owners, which are deleted before their dependents.
        """
        if not self._name:
            return self._kind in ("", change.kind)
        metadata = change.object["metadata"]
        owners = {owner["uid"] for owner in metadata.get("ownerReferences") or ()}
        node = (change.object.get("spec") or {}).get("nodeName")
        is_named = (change.kind, metadata["name"]) == (self._kind, self._name)
        self.has_existed = self.has_existed or is_named
        if is_named or (self._kind, node) == ("Node", self._name) or not self._uids.isdisjoint(owners):
            self._uids.add(metadata["uid"])
            return True
        return False


class _LineRenderer:
    """Renders changes as lines, and skips the uninteresting ones."""

    def __init__(self, selector: _ObjectSelector, actor: str) -> None:
        self._selector = selector
        self._actor = actor.lower()

    def draw(self, changes: Iterable[ObjectChange]) -> Iterator[Text]:
        for change in changes:
            if self._selector.matches(change):
                activity = describe_change(change)
                if activity and self._actor in activity.actor_label.lower():
                    yield _draw(activity, change.time_s)


def _draw(activity: Activity, time_s: float) -> Text:
    columns = [sanitize_line(column) for column in (activity.actor_label, *activity[1:])]
    style = next((style for component, style in STYLES.items() if component in activity.actor), "")
    actor, *rest = (column.ljust(width) for column, width in zip(columns, WIDTHS, strict=True))
    return Text.assemble((format_local_time(time_s)[11:19], "dim"), "  ", (actor, style), " ", " ".join(rest).rstrip())


async def _resolve_filter(client: Client, change_filter: Filter) -> tuple[dict[str, str], str | None, _ObjectSelector]:
    """Returns the resources by kind, their namespace, and the selection. Raises ValueError for an unknown resource."""
    resources = dict(RESOURCES)
    namespace = change_filter.namespace
    selector = _ObjectSelector("", "")
    if change_filter.object:
        resource, _, name = change_filter.object.partition("/")
        served = (await discover(client)).find(resource)
        if served is None:
            raise ValueError(f'the server has no resource "{resource}"')
        resources = {**(resources if name else {}), served.kind: str(served.name)}
        namespace = (namespace or ("default" if name else None)) if served.namespaced else None
        selector = _ObjectSelector(served.kind, name)
    if namespace:
        resources.pop("Node", None)
    return resources, namespace, selector


async def _stream_changes(client: Client, change_filter: Filter, on_recovery: Callbacks) -> AsyncIterator[Text]:
    """Yields the recent history, and then a line for each new change. Adds what reopens its watches to `on_recovery`."""
    resources, namespace, selector = await _resolve_filter(client, change_filter)
    lines = _LineRenderer(selector, change_filter.actor)
    async with Changes(client, resources, namespace) as changes:
        on_recovery.append(changes.retry_now)
        if changes.rejected:
            echo(f"not shown, because you may not read them: {', '.join(changes.rejected)}", file=sys.stderr)
        for kind, objects in changes.present.items():
            for obj in objects:
                selector.matches(ObjectChange(kind, None, obj, 0))
        for line in deque(lines.draw(changes.past), MAX_HISTORY_LINES):
            yield line
        if not selector.has_existed:
            echo(f"{change_filter.object} does not exist yet", file=sys.stderr)
        echo("Ctrl-C stops it.", file=sys.stderr, flush=True)
        async for batch in changes:
            for line in lines.draw(batch):
                yield line


async def _report_health(client: Client, on_recovery: Callbacks) -> None:
    """Prints each new problem of the control plane, and its recovery. Otherwise an outage would look like silence."""
    known = (await check_health(client)).down_members  # run_on_cluster reports these
    while True:
        await asyncio.sleep(HEALTH_CHECK_S)
        problems = (await check_health(client)).problems
        if problems != known:
            for retry in on_recovery:  # an outage may have ended although a member is still down
                retry()
            for line in problems or ["the control plane recovered"]:
                echo(line, file=sys.stderr, flush=True)
        known = problems


def run_watch(flags: ClusterFlags, change_filter: Filter) -> int:
    """Prints changes until Ctrl-C. Returns the exit code."""

    async def command(client: Client) -> int:
        console = new_console(highlight=False)
        on_recovery: Callbacks = []
        async with Nursery(expected=ORDINARY_ERRORS) as nursery:
            nursery.start(_report_health(client, on_recovery), "health of the control plane", is_daemon=True)
            async for line in _stream_changes(client, change_filter, on_recovery):
                console.print(line, soft_wrap=True)
        return 0

    return run_on_cluster(flags, command)
