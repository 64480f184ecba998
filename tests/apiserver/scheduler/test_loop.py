"""The scheduler as a client of the API server: binding, retries, permits, preemption, volumes and profiles."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from apiserver.client import find_condition
from apiserver.errors import StatusError
from apiserver.objects.semantics.volumes import BIND_COMPLETED, SELECTED_NODE
from apiserver.scheduler import SUCCESS, Code, PodKey, Scheduler, SchedulerConfig, Status, allow, parse_config, wait
from apiserver.scheduler.cache.pod_info import key_of
from tests.apiserver.scheduler.configurations import HEADER
from tests.apiserver.scheduler.conftest import add_node, node_of, pod_with_cpu, unscheduled_because
from tests.helpers.call_counter import CountedCalls


class Gatekeeper:
    """A permit plugin that holds every pod until the test calls `scheduler.allow()`."""

    name = "Gatekeeper"

    def permit(self, state: dict, pod: Any, node_name: str) -> Status:
        return Status(Code.WAIT, timeout_s=60.0)


class Reservations:
    """Records for which pods `reserve` and `unreserve` were called."""

    name = "Reservations"

    def __init__(self) -> None:
        self.calls: list[tuple[str, str]] = []

    def reserve(self, state: dict, pod: Any, node_name: str) -> Status:
        self.calls.append(("reserve", pod.key.name))
        return SUCCESS

    def unreserve(self, state: dict, pod: Any, node_name: str) -> None:
        self.calls.append(("unreserve", pod.key.name))


def cached_pods(scheduler: Scheduler, node_name: str) -> list[str]:
    """Returns the names of the pods that are on a node according to the scheduler's cache."""
    return sorted(key.name for key in scheduler.cache.nodes[node_name].pods)


def key(api, name: str) -> PodKey:
    return key_of(api.one("pods", name))


async def test_a_pod_is_bound_and_an_event_recorded(api, client, run, eventually):
    await add_node(client, "a")
    run()
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: node_of(api, "p") == "a")
    await eventually(lambda: any(event["reason"] == "Scheduled" for event in api.all("events")))
    (event,) = [event for event in api.all("events") if event["reason"] == "Scheduled"]
    assert event["message"] == "Successfully assigned default/p to a"


async def test_an_unschedulable_pod_is_bound_when_a_node_is_added(api, client, run, eventually):
    await add_node(client, "small", cpu="50m")
    run()
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: unscheduled_because(api, "p"))
    condition = find_condition(api.one("pods", "p"), "PodScheduled")
    assert (condition["status"], condition["reason"]) == ("False", "Unschedulable")
    assert condition["observedGeneration"] == api.one("pods", "p")["metadata"]["generation"]
    assert condition["message"] == (
        "0/1 nodes are available: 1 Insufficient cpu. "
        "preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."
    )
    await add_node(client, "large")
    await eventually(lambda: node_of(api, "p") == "large", step_s=0.1)


async def test_a_report_that_could_not_be_written_is_written_later(api, client, run, eventually):
    api.fail("/pods/p/status", StatusError(500, "InternalError", "not now"), times=2)
    run()
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: unscheduled_because(api, "p"))
    await eventually(lambda: any(event["reason"] == "FailedScheduling" for event in api.all("events")))
    (event,) = api.all("events")
    assert event["eventTime"] and "series" not in event and event["reportingInstance"].startswith("default-scheduler-")


@pytest.mark.pure
async def test_other_tasks_run_while_nodes_are_compared_with_very_many_rules(api, client, run, eventually):
    rules = [{"key": f"k{number}", "operator": "DoesNotExist"} for number in range(5000)]
    needed = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": rules}]}}
    for number in range(10):
        await add_node(client, f"n{number}")

    async def work() -> None:
        while True:  # noqa: ASYNC110 - it waits for nothing
            await asyncio.sleep(0)

    other_task = asyncio.create_task(work())
    run()
    with CountedCalls("apiserver.objects.semantics", __name__) as calls:
        await client.create("pods", pod_with_cpu("p", affinity={"nodeAffinity": needed}))
        await eventually(lambda: node_of(api, "p"))
    other_task.cancel()
    names = [name for name in calls.names if name in ("node_matches", "work")]
    assert names.count("node_matches") == 10
    assert "node_matches node_matches" not in " ".join(names), "no other task ran between two nodes"


async def test_pods_being_bound_already_use_resources(api, client, run, eventually):
    for name in ("a", "b"):
        await add_node(client, name, cpu="100m")
    for name in ("p", "q"):
        await client.create("pods", pod_with_cpu(name))
    run()
    await eventually(lambda: {node_of(api, "p"), node_of(api, "q")} == {"a", "b"})


async def test_a_binding_brings_nothing_that_was_not_assumed(api, client, run, eventually):
    """Otherwise each node would be scored twice for each pod: when it is assumed there, and when it is bound."""
    await add_node(client, "n1")
    await client.patch("nodes", "n1", {"metadata": {"labels": {"topology.kubernetes.io/zone": "a"}}})
    scheduler = run()
    await eventually(lambda: "n1" in scheduler.cache.nodes)
    changes = scheduler.cache.changes.position
    await client.create("pods", pod_with_cpu("web"))
    await eventually(lambda: node_of(api, "web") and not scheduler.cache.is_assumed(key(api, "web")))
    assert api.one("pods", "web")["metadata"]["labels"] == {"topology.kubernetes.io/zone": "a"}
    assert cached_pods(scheduler, "n1") == ["web"]
    assert scheduler.cache.changes.position == changes + 1


async def test_a_failed_binding_is_retried(api, client, run, eventually):
    await add_node(client, "a")
    api.fail("/binding", StatusError(409, "Conflict", "not now"), times=1)
    scheduler = run()
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: node_of(api, "p") == "a", step_s=0.1)
    assert cached_pods(scheduler, "a") == ["p"]


async def test_a_pod_that_is_being_deleted_is_not_scheduled(api, client, run, eventually, settle):
    scheduler = run()
    doomed = pod_with_cpu("doomed")
    doomed["metadata"]["finalizers"] = ["example.com/wait"]
    await client.create("pods", doomed)
    await eventually(lambda: unscheduled_because(api, "doomed"))
    await client.delete("pods", "doomed", "default")
    await settle()
    await add_node(client, "a")
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: node_of(api, "p") == "a")
    assert key(api, "doomed") not in scheduler.queue
    assert not [request for request in api.requests if "doomed/binding" in request]


async def test_a_pod_with_a_waiting_permit_is_bound_when_allowed(api, client, run, eventually, settle):
    await add_node(client, "a")
    scheduler = run(f"{__name__}:Gatekeeper")
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: scheduler.cache.is_assumed(key(api, "p")))
    await settle()
    assert node_of(api, "p") == ""
    scheduler.allow(key(api, "p"))
    await eventually(lambda: node_of(api, "p") == "a")


async def test_a_rejected_pod_is_unreserved(api, client, run, eventually, settle):
    reservations = Reservations()
    await add_node(client, "a")
    scheduler = run(reservations, Gatekeeper())
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: scheduler.cache.is_assumed(key(api, "p")))
    await settle()
    scheduler.reject(key(api, "p"), "no")
    await eventually(lambda: reservations.calls == [("reserve", "p"), ("unreserve", "p")])
    assert node_of(api, "p") == ""
    assert cached_pods(scheduler, "a") == []


class Slow:
    """Delays the binding of the pod "first" until `go` is set. `pods` lists the pods that reached `pre_bind`."""

    name = "Slow"

    def __init__(self) -> None:
        self.go = asyncio.Event()
        self.pods: list[str] = []

    async def pre_bind(self, state: dict, pod: Any, node_name: str) -> Status:
        self.pods.append(pod.key.name)
        if pod.key.name == "first":
            await self.go.wait()
        return SUCCESS


async def test_a_pod_bound_by_another_client_is_skipped(api, client, run, eventually, settle):
    slow = Slow()
    await add_node(client, "a")
    scheduler = run(config=SchedulerConfig(plugins=[slow], max_bindings=1))
    await client.create("pods", pod_with_cpu("first"))
    await eventually(lambda: slow.pods)
    await client.create("pods", pod_with_cpu("second"))
    await settle()  # waits for the first binding, as only one is allowed
    await client.bind("second", "default", "a", uid=key(api, "second").uid)
    await settle()
    slow.go.set()
    await client.create("pods", pod_with_cpu("third"))
    await eventually(lambda: node_of(api, "third") == "a")
    assert cached_pods(scheduler, "a") == ["first", "second", "third"]
    assert slow.pods == ["first", "third"]


async def test_a_hanging_pre_bind_delays_only_its_pod(api, client, clock, run, eventually):
    slow = Slow()
    await add_node(client, "a")
    run(slow)
    await client.create("pods", pod_with_cpu("first"))
    await client.create("pods", pod_with_cpu("second"))
    await eventually(lambda: node_of(api, "second") == "a")
    clock.advance(600)
    await eventually(lambda: unscheduled_because(api, "first") == "plugin Slow: pre_bind took more than 600 s")
    slow.go.set()
    await eventually(lambda: node_of(api, "first") == "a", step_s=0.1)


class Gang:
    """A permit plugin that holds pods until there are three."""

    name = "Gang"

    def __init__(self) -> None:
        self.held: list[PodKey] = []

    def permit(self, state: dict, pod: Any, node_name: str) -> Status:
        self.held.append(pod.key)
        return wait(60.0) if len(self.held) < 3 else allow(self.held)


async def test_pods_waiting_for_a_permit_do_not_count_for_max_bindings(api, client, run, eventually):
    await add_node(client, "a")
    run(config=SchedulerConfig(plugins=[Gang()], max_bindings=1))
    for name in ("p", "q", "r"):
        await client.create("pods", pod_with_cpu(name))
    await eventually(lambda: [node_of(api, name) for name in ("p", "q", "r")] == ["a"] * 3)


async def test_a_pod_recreated_during_its_binding_is_scheduled(api, client, run, eventually):
    await add_node(client, "a")
    scheduler = run(f"{__name__}:Gatekeeper")
    await client.create("pods", pod_with_cpu("p"))
    old = key(api, "p")
    await eventually(lambda: scheduler.cache.is_assumed(old))
    await client.delete("pods", "p", "default")
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: scheduler.cache.is_assumed(key(api, "p")))
    scheduler.allow(key(api, "p"))
    await eventually(lambda: node_of(api, "p") == "a")
    assert len(scheduler.queue) == 0
    assert cached_pods(scheduler, "a") == ["p"]


async def test_pods_of_another_scheduler_and_gated_pods_are_ignored(api, client, run, eventually, settle):
    await add_node(client, "a")
    run()
    await client.create("pods", pod_with_cpu("other", schedulerName="another-scheduler"))
    await client.create("pods", pod_with_cpu("gated", schedulingGates=[{"name": "example.com/later"}]))
    await client.create("pods", pod_with_cpu("mine"))
    await eventually(lambda: node_of(api, "mine") == "a")
    await settle()
    assert node_of(api, "other") == node_of(api, "gated") == ""
    await client.patch("pods", "gated", {"spec": {"schedulingGates": None}}, "default")
    await eventually(lambda: node_of(api, "gated") == "a", step_s=0.1)


async def test_a_pod_with_a_higher_priority_replaces_another(api, client, run, eventually):
    await add_node(client, "a")
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    scheduler = run()
    await client.create("pods", pod_with_cpu("low", cpu="800m"))
    await eventually(lambda: node_of(api, "low") == "a")
    await client.create("pods", pod_with_cpu("high", cpu="800m", priorityClassName="high"))
    await eventually(lambda: api.one("pods", "low")["metadata"].get("deletionTimestamp"))
    assert find_condition(api.one("pods", "low"), "DisruptionTarget")["reason"] == "PreemptionByScheduler"
    await eventually(lambda: api.one("pods", "high")["status"].get("nominatedNodeName") == "a")
    await client.create("pods", pod_with_cpu("later", cpu="800m"))
    await client.delete("pods", "low", "default", grace_period_s=0)  # as a kubelet does when the pod has stopped
    await eventually(lambda: node_of(api, "high") == "a", step_s=0.1)
    assert node_of(api, "later") == "", "the freed resources were not reserved for the preemptor"
    assert scheduler.cache.nominated == {}


async def test_a_pod_is_bound_after_its_claim(api, client, run, eventually):
    await add_node(client, "a")
    storage_class = {"metadata": {"name": "disks"}, "provisioner": "x/y", "volumeBindingMode": "WaitForFirstConsumer"}
    await client.create("storage.k8s.io/v1/storageclasses", storage_class)
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "storageClassName": "disks",
    }
    await client.create("persistentvolumeclaims", {"metadata": {"name": "data", "namespace": "default"}, "spec": spec})
    run()
    await client.create(
        "pods", pod_with_cpu("p", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}])
    )

    def selected() -> str:
        annotations = api.one("persistentvolumeclaims", "data")["metadata"].get("annotations") or {}
        return str(annotations.get(SELECTED_NODE, ""))

    await eventually(lambda: selected() == "a")
    assert node_of(api, "p") == "", "the pod was bound before its volume existed"
    bound = {"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"}}
    await client.patch("persistentvolumeclaims", "data", bound, "default")
    await eventually(lambda: node_of(api, "p") == "a")


async def test_a_pod_is_placed_by_the_profile_that_it_names(api, client, run, eventually):
    packer = {  # prefers nodes that are already in use
        "schedulerName": "packer",
        "plugins": {"multiPoint": {"disabled": [{"name": "NodeResourcesBalancedAllocation"}]}},
        "pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}],
    }
    profiles = [{"schedulerName": "default-scheduler"}, packer]
    for name in ("a", "b"):
        await add_node(client, name)
    await client.create("pods", pod_with_cpu("existing", cpu="500m"))
    await client.bind("existing", "default", "a", uid=key(api, "existing").uid)
    run(config=parse_config({**HEADER, "profiles": profiles}))
    await client.create("pods", pod_with_cpu("packed", schedulerName="packer"))
    await client.create("pods", pod_with_cpu("spread"))
    await eventually(lambda: (node_of(api, "packed"), node_of(api, "spread")) == ("a", "b"))


async def test_a_preemption_that_fails_is_retried(api, client, run, eventually, clock):
    """No event follows a victim that was not deleted: without a retry, the pod would wait for five minutes."""
    await add_node(client, "a")
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    api.fail("DELETE /api/v1/namespaces/default/pods/low", StatusError(500, "InternalError", "not now"), times=1)
    run()
    await client.create("pods", pod_with_cpu("low", cpu="800m"))
    await eventually(lambda: node_of(api, "low") == "a")
    began_s = clock.monotonic_s()
    await client.create("pods", pod_with_cpu("high", cpu="800m", priorityClassName="high"))
    await eventually(lambda: api.one("pods", "low")["metadata"].get("deletionTimestamp"), step_s=0.2)
    assert clock.monotonic_s() - began_s < 10


async def test_equal_pods_get_the_room_before_a_pod_of_lower_priority(api, client, run, eventually):
    await add_node(client, "a", cpu="2")
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    await client.create("pods", pod_with_cpu("big", cpu="2", priorityClassName="high", nodeName="a"))
    run()
    for name in ("high-1", "high-2"):
        await client.create("pods", pod_with_cpu(name, cpu="1", priorityClassName="high"))
    await client.create("pods", pod_with_cpu("low", cpu="1"))
    await eventually(lambda: unscheduled_because(api, "low"), step_s=0)
    await client.delete("pods", "big", "default", grace_period_s=0)
    await eventually(lambda: node_of(api, "high-2") or node_of(api, "low"), step_s=0)
    assert [node_of(api, name) for name in ("high-1", "high-2", "low")] == ["a", "a", ""]


async def test_each_of_equal_pods_preempts_when_preemption_becomes_possible(api, client, run, eventually):
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 1000})
    await add_node(client, "a", cpu="2")
    await client.patch("nodes", "a", {"spec": {"unschedulable": True}})
    run()
    for number in (1, 2):
        await client.create("pods", pod_with_cpu(f"low-{number}", cpu="1", nodeName="a"))
        await client.create("pods", pod_with_cpu(f"high-{number}", cpu="1", priorityClassName="high"))
    await eventually(lambda: unscheduled_because(api, "high-2"), step_s=0)
    await client.patch("nodes", "a", {"spec": {"unschedulable": None}})
    await eventually(
        lambda: all(api.one("pods", f"high-{n}")["status"].get("nominatedNodeName") for n in (1, 2)), step_s=0
    )


async def test_a_slow_report_does_not_mark_a_bound_pod_as_unschedulable(api, client, run, eventually, settle):
    may_write = asyncio.Event()
    api.overtake("PATCH /api/v1/namespaces/default/pods/p/status", may_write.wait)
    run()
    await client.create("pods", pod_with_cpu("p"))
    await settle()
    await add_node(client, "a")
    await settle()
    may_write.set()
    await eventually(lambda: node_of(api, "p"), step_s=0)
    await settle()
    assert find_condition(api.one("pods", "p"), "PodScheduled")["status"] == "True"


async def test_a_pod_is_retried_for_the_reasons_of_an_equal_pod_that_was_deleted(api, client, run, eventually, settle):
    await add_node(client, "small", cpu="50m")
    await client.patch("nodes", "small", {"metadata": {"labels": {"disk": "ssd"}}})
    run()
    names = ["p0", "p1", "p2", "p3"]
    for name in names:
        await client.create("pods", pod_with_cpu(name, nodeSelector={"disk": "ssd"}))
    await eventually(lambda: unscheduled_because(api, "p3"), step_s=0)
    await add_node(client, "large")  # only the first pods are tried on it, and find that it lacks the label
    await settle()
    for name in names[:-1]:
        await client.delete("pods", name, "default")
    await settle()

    await client.patch("nodes", "large", {"metadata": {"labels": {"disk": "ssd"}}})

    await eventually(lambda: node_of(api, "p3") == "large", step_s=0)


async def test_the_room_of_a_nominated_pod_that_permit_rejects_goes_to_another(api, client, run, eventually):
    class Quota:
        name = "Quota"
        events = ()

        def permit(self, state: dict, pod: Any, node_name: str) -> Status:
            return Status(Code.UNSCHEDULABLE, "over quota") if pod.key.name == "nominated" else SUCCESS

    await add_node(client, "a")
    await client.create("pods", pod_with_cpu("nominated", cpu="1", schedulingGates=[{"name": "example.com/gate"}]))
    await client.patch_status("pods", "nominated", {"status": {"nominatedNodeName": "a"}}, namespace="default")
    run(Quota())
    await client.create("pods", pod_with_cpu("other", cpu="1"))
    await eventually(lambda: unscheduled_because(api, "other"), step_s=0)

    await client.patch("pods", "nominated", {"spec": {"schedulingGates": None}}, namespace="default")

    await eventually(lambda: node_of(api, "other") == "a", step_s=0)
