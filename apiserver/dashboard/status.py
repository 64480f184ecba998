"""The status of the components, as far as the cluster reports it."""

from __future__ import annotations

from contextlib import suppress
from enum import StrEnum
from typing import Any

from apiserver.client import Client, Object, is_ready
from apiserver.dashboard.links import build_link
from apiserver.errors import StatusError
from kvcluster.support.timing.timeouts import response_timeout

STOPPABLE = {"scheduler": "scheduler", "controllers": "controller-manager"}
"""The components that can be stopped, with the names of their ComponentStatuses."""
PROBE_TIMEOUT_S = 2.0
"""After this time, a status is unknown. The buttons must not wait for a store that has no quorum."""


class State(StrEnum):
    RUNNING = "running"
    PAUSED = "paused"
    KILLED = "killed"
    DOWN = "not running"
    ABSENT = "there is none in this cluster"
    UNKNOWN = "unknown"


_BY_VERB = {"kill": State.KILLED, "pause": State.PAUSED}
_BY_ROLE = {
    **dict.fromkeys(("leader", "follower", "learner", "no leader"), State.RUNNING),
    "paused": State.PAUSED,
    "exited": State.DOWN,
}


def find_member(store: Object, name: str) -> Object | None:
    """`store` is the response of GET /kvcluster/members, here and below; {} if the cluster has no such endpoint."""
    return next((member for member in store.get("members", ()) if member["name"] == name), None)


def find_node_state(store: Object, node: Object) -> State:
    """A node that is not Ready may run or not: the cluster only misses its heartbeats."""
    stopped = store.get("stopped", {}).get(node["metadata"]["name"])
    return _BY_VERB.get(stopped) or (State.RUNNING if is_ready(node) else State.UNKNOWN)


async def read_state(client: Client, store: Object, key: str) -> State:
    """Returns the state of a member, or of a component such as "scheduler" or "kubelet/node-0"."""
    component, _, node = key.partition("/")
    if member := find_member(store, key):
        return _BY_ROLE.get(member["role"], State.UNKNOWN)
    if store.get("canChange"):  # the cluster runs its own cloud, whose controllers are among the others
        if component in ("cloud", "cloud-controllers") and not store.get("hasCloud", True):
            return State.ABSENT
        if component == "cloud":
            return State.RUNNING
        if component == "cloud-controllers":
            component = "controllers"
    if stopped := store.get("stopped", {}).get(node or component):
        return _BY_VERB[stopped]
    with suppress(StatusError, TimeoutError):
        async with response_timeout(PROBE_TIMEOUT_S):
            if component == "server":
                await client.raw("/version")
                return State.RUNNING
            # A node is Ready only if its runtime works. In Kubernetes, that says nothing about kube-proxy.
            if component in ("kubelet", "runtime") or (component == "proxy" and store):
                return find_node_state(store, await client.get("nodes", node))
            if component in STOPPABLE:
                status = await client.get("componentstatuses", STOPPABLE[component])
                is_healthy = any(condition["status"] == "True" for condition in status.get("conditions") or ())
                # Kubernetes probes only the API server's own host, so a failed probe proves nothing.
                return State.RUNNING if is_healthy else State.UNKNOWN
    return State.UNKNOWN


def list_component_facts(store: Object, key: str, state: State) -> list[list[Any]]:
    """Returns the facts of a component or a member, in the form of details.py."""
    component, _, node = key.partition("/")
    if component == "client":
        return []
    if component == "store" and store.get("members"):
        members = [build_link(member["name"], member["name"], member["role"]) for member in store["members"]]
        alarms = [["Alarm", alarm] for alarm in store.get("alarms", ())]
        return [["Status", store.get("lostQuorum") or "a quorum of members responds"], ["Members", members], *alarms]
    facts: list[list[Any]] = [
        ["Status", "unknown: the cluster does not report it" if state is State.UNKNOWN else state]
    ]
    if node:
        facts.append(["Node", [build_link(f"Node/{node}", node)]])
    member = find_member(store, key)
    if member and state is State.RUNNING:
        facts += [["Role", member["role"]], ["Revision", str(member["revision"])], ["Behind", str(member["lag"])]]
    return facts
