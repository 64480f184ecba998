"""An `advance` skips idle periodic work, unless a client can observe it (decision 0061)."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from apiserver import ApiServerConfig, AuditConfig, LocalCluster
from apiserver.client import Object
from apiserver.cluster.admitted_heartbeats import may_read_changing_fields
from apiserver.controllers import Controller, ControllerContext
from apiserver.objects.meta import parse_time
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.apiserver.cluster.heartbeat_admission import (
    GUARDED,
    build_label,
    build_mutation,
    build_parameter,
    build_policy,
    build_webhook,
    select_parameters_by_labels,
)
from tests.apiserver.cluster.idle_objects import build, build_template

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
LEASE = "lease/node-0"
FEW = 4
"""The runs of skipped work: the first and the last of an `advance`, and two to spare."""


@pytest.fixture
def clock() -> VirtualClock:
    return VirtualClock("manual")


@pytest.fixture
def kube(clock: VirtualClock) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time=clock, seed=1) as cluster:
        cluster.advance(20)
        yield cluster


def count_heartbeats(kube: LocalCluster, advance: Callable[[], object] | None = None) -> tuple[int, int]:
    """Returns the renewals and the status reports of half an hour. Without skipping, they are 180 and 5 or 6."""
    since_s = kube.now_s()
    reports_before = len(kube.requests.filter(user_agent="kubelet", resource="nodes/status"))
    if advance is None:
        kube.advance(minutes=30)
    else:
        advance()
    renewals = kube.history(LEASE, namespace="kube-node-lease", since=since_s)
    return len(renewals), len(kube.requests.filter(user_agent="kubelet", resource="nodes/status")) - reports_before


def advance_with(kube: LocalCluster, clock: VirtualClock, after_s: float, act: Callable[..., object]) -> None:
    """Advances by half an hour. After `after_s`, it calls `act` with the task of the `advance`, in the cluster's loop."""

    async def advance() -> None:
        advancing = asyncio.create_task(clock.advance(minutes=30))
        await clock.routine.sleep(after_s)
        if asyncio.iscoroutine(result := act(advancing)):
            await result
        with suppress(asyncio.CancelledError):
            await advancing

    asyncio.run_coroutine_threadsafe(advance(), clock.loop).result()


def find_renewal_age_s(kube: LocalCluster) -> float:
    return kube.now_s() - parse_time(kube.get(LEASE, namespace="kube-node-lease")["spec"]["renewTime"])


def assert_heartbeats_are_fresh(kube: LocalCluster) -> None:
    lease, node = kube.get(LEASE, namespace="kube-node-lease"), kube.get("node/node-0")
    assert 0 <= kube.now_s() - parse_time(lease["spec"]["renewTime"]) <= 10
    ready = next(condition for condition in node["status"]["conditions"] if condition["type"] == "Ready")
    assert ready["status"] == "True"
    assert 0 <= kube.now_s() - parse_time(ready["lastHeartbeatTime"]) <= 310


def create_autoscaled(kube: LocalCluster, cpu: str) -> None:
    template = build_template("web", "sleep infinity", cpu)
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    kube.create(build("v1", "ResourceQuota", "quota", hard={"pods": "10", "count/widgets.example.com": "1"}))
    kube.create(build("apps/v1", "Deployment", "web", selector={"matchLabels": {"app": "web"}}, template=template))
    kube.create(build("autoscaling/v2", "HorizontalPodAutoscaler", "web", maxReplicas=2, scaleTargetRef=target))
    kube.advance(minutes=7)


def count_requests(kube: LocalCluster, **duration: float) -> int:
    before = len(kube.requests.filter(user_agent="*"))
    kube.advance(**duration)
    return len(kube.requests.filter(user_agent="*")) - before


def test_an_idle_year_needs_no_more_requests_than_a_day(kube: LocalCluster):
    create_autoscaled(kube, "100m")
    day = count_requests(kube, days=1)
    assert 0 < day < 100
    assert count_requests(kube, days=365) < 2 * day
    assert_heartbeats_are_fresh(kube)


def test_an_autoscaler_without_metrics_syncs_only_for_the_events_that_are_not_dropped(kube: LocalCluster):
    create_autoscaled(kube, "")
    before = len(kube.requests.filter(user_agent="*", subresource="scale"))
    kube.advance(hours=1)
    assert 12 <= len(kube.requests.filter(user_agent="*", subresource="scale")) - before < 60  # instead of 240


def test_a_fault_brings_back_the_polls_that_it_matches(kube: LocalCluster):
    create_autoscaled(kube, "100m")
    fault = kube.delay(0.001, user_agent="*horizontal-pod-autoscaler*", subresource="scale")
    assert max(count_heartbeats(kube)) <= FEW
    assert fault.hits == 120


def test_heartbeats_are_skipped_beside_unrelated_watches_and_faults(kube: LocalCluster):
    other_leases = LEASES.replace("kube-node-lease", "default")
    with urlopen(f"{kube.url}/api/v1/pods?watch=true"), urlopen(f"{kube.url}{other_leases}?watch=true"):
        kube.fail(resource="leases", optional=True)  # it spares the cluster's own components
        kube.fail(resource="pods", user_agent="kubelet", optional=True)
        assert max(count_heartbeats(kube)) <= FEW
    assert_heartbeats_are_fresh(kube)


def test_a_watch_of_leases_brings_back_only_the_renewals(kube: LocalCluster):
    with urlopen(f"{kube.url}{LEASES}?watch=true"):
        renewals, reports = count_heartbeats(kube)
    assert renewals == 180
    assert reports <= 2


def test_a_watch_of_nodes_brings_back_only_the_reports(kube: LocalCluster):
    with urlopen(f"{kube.url}/api/v1/nodes?watch=true"):
        renewals, reports = count_heartbeats(kube)
    assert renewals <= FEW
    assert reports >= 5


def test_a_watch_that_begins_during_an_advance_gets_the_later_renewals(kube: LocalCluster, clock: VirtualClock):
    connections: list[asyncio.StreamWriter] = []

    async def watch(_: object) -> None:
        host, port = kube.url.removeprefix("http://").split(":")
        _, writer = await asyncio.open_connection(host, int(port))
        writer.write(f"GET {LEASES}?watch=true HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
        connections.append(writer)

    renewals, _ = count_heartbeats(kube, lambda: advance_with(kube, clock, 1500, watch))
    clock.loop.call_soon_threadsafe(connections[0].close)
    assert 30 <= renewals <= 30 + FEW


def test_a_fault_brings_back_the_heartbeats_that_it_matches(kube: LocalCluster):
    kube.delay(0.001, user_agent="kubelet", resource="leases")
    assert count_heartbeats(kube)[0] == 180


SINCE_2000 = "timestamp(object.spec.renewTime) > timestamp('2000-01-01T00:00:00Z')"
MAY_GET_PODS = "authorizer.group('').resource('pods').check('get').allowed()"
COUNT = "string(int(oldObject.metadata.?labels.mark.orValue('0')) + 1)"
IS_FROM_KUBELET = "object.status.conditions.all(each, each.status != 'Unknown')"
WITHOUT_EFFECT = {
    "a policy that passes": build_policy("*/*", "params.data.allowed == 'yes'"),
    "a policy that selects other objects": build_policy("*/*", SINCE_2000, objectSelector=GUARDED),
    "a policy whose condition is false": build_policy("*/*", SINCE_2000, condition="false"),
    "a policy that only warns": build_policy("*/*", "false", "Warn"),
    "a mutation that is done": build_mutation("leases", "'done'"),
    "a webhook that selects other namespaces": build_webhook("leases", namespaceSelector=GUARDED),
    "a webhook whose condition is false": build_webhook("*/*", "false"),
}
MAY_HAVE_EFFECT = {
    "a policy that reads the time": build_policy("leases", SINCE_2000),
    "a condition that reads the time": build_webhook("leases", f"!({SINCE_2000})"),
    "a policy that asks the authorizer": build_policy("leases", MAY_GET_PODS),
    "a mutation that counts": build_mutation("leases", COUNT),
    "a webhook that is called": build_webhook("leases", failure_policy="Ignore"),
}


def is_ready(kube: LocalCluster) -> bool:
    conditions = kube.get("node/node-0")["status"]["conditions"]
    return any((condition["type"], condition["status"]) == ("Ready", "True") for condition in conditions)


@pytest.mark.parametrize("case", WITHOUT_EFFECT)
def test_heartbeats_are_skipped_beside_admission_without_an_effect(kube: LocalCluster, case: str):
    kube.apply([build_parameter("yes"), *WITHOUT_EFFECT[case]])
    renewals, reports = count_heartbeats(kube)
    assert renewals <= FEW + 1  # one more, if the first is mutated
    assert reports <= 2
    assert_heartbeats_are_fresh(kube)


@pytest.mark.parametrize("case", MAY_HAVE_EFFECT)
def test_admission_that_may_have_an_effect_gets_every_renewal(kube: LocalCluster, case: str):
    kube.apply([build_parameter("yes"), *MAY_HAVE_EFFECT[case]])
    assert count_heartbeats(kube, lambda: kube.advance(minutes=2))[0] == 12


def test_a_policy_that_reads_the_time_of_reports_brings_back_only_the_reports(kube: LocalCluster):
    expression = "object.status.conditions.all(each, has(each.lastHeartbeatTime))"
    kube.apply([build_parameter("yes"), *build_policy("nodes/status", expression)])
    renewals, reports = count_heartbeats(kube)
    assert renewals <= FEW
    assert reports >= 5


def test_a_report_that_changes_more_than_the_time_says_nothing_about_the_next_reports(kube: LocalCluster):
    is_unchanged = "object.status.nodeInfo == oldObject.status.nodeInfo"
    kube.apply(build_webhook("nodes/status", is_unchanged, failure_policy="Ignore"))
    kube.node("node-0").reboot()
    assert count_heartbeats(kube)[1] >= 5


@pytest.mark.parametrize(
    ("expression", "may_read"),
    [
        ("object.spec.renewTime != oldObject.spec.renewTime", True),
        ("int(object.metadata.resourceVersion) < 1000", True),
        ("object.spec['renew' + 'Time'] != ''", True),
        (r"object.spec['renew\u0054ime'] != ''", True),
        ("object.spec.all(key, value, value != '')", True),
        ("'%s'.format([object.spec]).contains('2030')", True),
        ("params.data.all(key, object.metadata.labels[key] == params.data[key])", False),
        ("object.spec['holderIdentity'] == object.metadata.name", False),
    ],
)
def test_which_expressions_may_read_the_time_of_a_heartbeat(expression: str, may_read: bool):
    assert may_read_changing_fields(expression) == may_read


@pytest.mark.parametrize(
    ("admission", "change"),
    [
        pytest.param(build_policy("leases", "params.data.allowed == 'yes'"), build_parameter("no"), id="parameter"),
        pytest.param(
            select_parameters_by_labels(*build_policy("leases", "params.metadata.name != 'new'")),
            {**build_parameter("yes"), "metadata": {"name": "new", "namespace": "default"}},
            id="new parameter",
        ),
        pytest.param(build_policy("leases", "true"), build_policy("leases", "false"), id="policy"),
        pytest.param(
            build_webhook("leases", namespaceSelector=GUARDED), build_label("Namespace", "yes"), id="namespace"
        ),
        pytest.param(
            build_policy("leases", "!has(oldObject.metadata.labels)"), build_label("Lease", "yes"), id="lease"
        ),
    ],
)
def test_a_change_that_denies_skipped_renewals_makes_the_node_not_ready_in_time(
    kube: LocalCluster, clock: VirtualClock, admission: list[Object], change: Object
):
    kube.apply([build_parameter("yes"), *admission])
    advance_with(kube, clock, 1730, lambda _: kube.aio.apply(change))  # 70 s before the end; the grace period is 50 s
    assert not is_ready(kube)
    assert 70 <= find_renewal_age_s(kube) <= 80  # the last renewal before the change


@pytest.mark.parametrize("before_end_s", [3, 9.95, 14, 19])
@pytest.mark.parametrize("action", ["deny", "fail"])
def test_the_last_renewal_is_written_if_renewals_stop_near_the_end_of_a_skip(
    kube: LocalCluster, clock: VirtualClock, action: str, before_end_s: float
):
    kube.apply([build_parameter("yes"), *build_policy("leases", "params.data.allowed == 'yes'")])
    node = kube.aio.node("node-0")
    stop = {"deny": lambda _: kube.aio.apply(build_parameter("no")), "fail": lambda _: node.fail()}[action]
    advance_with(kube, clock, 1800 - before_end_s, stop)
    kube.settle()
    assert before_end_s - 0.01 <= find_renewal_age_s(kube) <= before_end_s + 10.01


@pytest.mark.parametrize("watched", ["/api/v1/pods", "/api/v1/nodes", LEASES])
def test_the_last_renewal_and_report_are_written_before_a_policy_denies_both(
    kube: LocalCluster, clock: VirtualClock, watched: str
):
    policy = build_policy("*/*", "params.data.allowed == 'yes'", condition="request.resource.resource != 'configmaps'")
    kube.apply([build_parameter("yes"), *policy])
    with urlopen(f"{kube.url}{watched}?watch=true&timeoutSeconds=9999"):
        advance_with(kube, clock, 1770, lambda _: kube.aio.apply(build_parameter("no")))
    assert 30 <= find_renewal_age_s(kube) <= 40
    reported = kube.get("node/node-0")["status"]["conditions"][0]["lastHeartbeatTime"]
    assert 30 <= kube.now_s() - parse_time(reported) <= 340


def test_an_update_of_a_node_during_a_skip_gets_no_conflict(kube: LocalCluster, clock: VirtualClock):
    kube.apply([build_parameter("yes"), *build_policy("*/*", "params.data.allowed == 'yes'")])

    async def label(_: object) -> None:
        version = (await kube.aio.get("node/node-0"))["metadata"]["resourceVersion"]
        await kube.aio.patch("node/node-0", {"metadata": {"resourceVersion": version, "labels": {"guarded": "yes"}}})

    advance_with(kube, clock, 1000, label)
    assert kube.get("node/node-0")["metadata"]["labels"]["guarded"] == "yes"


def test_changes_that_admission_does_not_read_keep_the_heartbeats_skipped(kube: LocalCluster, clock: VirtualClock):
    kube.apply([build_parameter("yes"), *build_policy("*/*", "params.data.allowed == 'yes'")])
    unrelated = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "other"}},
        {**build_parameter("no"), "metadata": {"name": "other", "namespace": "default"}},
        {**build_parameter("no"), "metadata": {"name": "heartbeats", "namespace": "other"}},
    ]

    async def apply_and_cancel(advancing: asyncio.Task[None]) -> None:
        await kube.aio.apply(unrelated)
        advancing.cancel()

    advance_with(kube, clock, 1000, apply_and_cancel)
    kube.settle()
    assert_heartbeats_are_fresh(kube)
    assert len(kube.history(LEASE, namespace="kube-node-lease", since=kube.now_s() - 999)) <= 2


def test_a_node_whose_reports_are_denied_stays_ready_by_its_renewals(kube: LocalCluster):
    kube.apply([build_parameter("yes"), *build_policy("nodes/status", "false", condition=IS_FROM_KUBELET)])
    kube.advance(minutes=8)
    assert is_ready(kube)
    assert not [event for event in kube.list("events") if event["reason"] == "NodeNotReady"]


WATCH_NODES = """
import base64, json, os, ssl, sys, urllib.request
config = json.load(open(os.environ["KUBECONFIG"]))
cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
tls = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
with open(sys.argv[1], "wb") as file:
    file.write(base64.b64decode(user["client-certificate-data"]) + base64.b64decode(user["client-key-data"]))
tls.load_cert_chain(sys.argv[1])
for line in urllib.request.urlopen(cluster["server"] + "/api/v1/nodes?watch=true&timeoutSeconds=999999", context=tls):
    print(json.loads(line)["object"]["status"]["conditions"][0]["lastHeartbeatTime"], flush=True)
"""


def test_an_operator_gets_the_first_hour_of_each_advance_and_the_last_heartbeat(kube: LocalCluster, tmp_path: Path):
    with kube.run_operator([sys.executable, "-S", "-c", WATCH_NODES, tmp_path / "client.pem"]) as operator:
        for _ in range(2):
            began_s = kube.now_s()
            kube.advance(hours=10)
            operator.wait_idle()
            offsets_s = [parse_time(time) - began_s for time in re.findall(r"\S+T\S+Z", operator.logs())]
            assert len([offset_s for offset_s in offsets_s if 0 < offset_s <= 3600]) in (11, 12)  # one in five minutes
            assert [offset_s for offset_s in offsets_s if offset_s > 3600] == [pytest.approx(36_000, abs=11)]
        with urlopen(f"{kube.url}/api/v1/nodes?watch=true"):  # another client still gets all
            assert count_heartbeats(kube, lambda: kube.advance(hours=2))[1] >= 23


@pytest.mark.parametrize(("audited", "is_skipped"), [("leases", False), ("secrets", True)])
def test_an_audit_rule_brings_back_the_heartbeats_that_it_matches(tmp_path: Path, audited: str, is_skipped: bool):
    rule = {"level": "Metadata", "resources": [{"group": "*", "resources": [audited]}]}
    policy: Object = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule]}
    (tmp_path / "policy.json").write_text(json.dumps(policy))
    audit = AuditConfig(log_path=str(tmp_path / "audit.log"), policy_file=str(tmp_path / "policy.json"))
    with LocalCluster(nodes=1, time="manual", server=ApiServerConfig(audit=audit)) as kube:
        assert (count_heartbeats(kube)[0] <= FEW) == is_skipped


def test_a_users_controller_sees_the_heartbeats_of_its_informers():
    class LeaseWatcher(Controller):
        def __init__(self, context: ControllerContext) -> None:
            super().__init__(context)
            context.informers.informer("coordination.k8s.io/v1/leases").add_handler(on_change=self.enqueue)

        async def reconcile(self, key: str) -> None:
            pass

    with LocalCluster(nodes=1, time="manual", controllers=["*", LeaseWatcher]) as kube:
        assert count_heartbeats(kube)[0] >= 180


def test_a_users_controller_sees_the_heartbeats_of_its_own_watch():
    class LeaseWatcher(Controller):
        def __init__(self, context: ControllerContext) -> None:
            super().__init__(context)
            self.queue.add_after("watch", 1500, is_routine=True)

        async def reconcile(self, key: str) -> None:
            async with await self._client.watch("coordination.k8s.io/v1/leases") as events:
                async for _ in events:
                    pass

    with LocalCluster(nodes=1, time="manual", controllers=["*", LeaseWatcher]) as kube:
        assert 30 <= count_heartbeats(kube)[0] <= 30 + FEW


def test_a_cancelled_advance_leaves_fresh_heartbeats(kube: LocalCluster, clock: VirtualClock):
    began_s = kube.now_s()
    advance_with(kube, clock, 1234, asyncio.Task.cancel)
    assert kube.now_s() - began_s == pytest.approx(1234)
    assert_heartbeats_are_fresh(kube)
