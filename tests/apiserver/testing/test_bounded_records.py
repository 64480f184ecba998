"""The request log, the history and the logs of containers never answer from a part of what a query selects."""

from __future__ import annotations

import itertools
import random
import re
from collections.abc import Iterator

import aiohttp
import pytest

from apiserver import ApiServerConfig, AssumedOutcomeWarning, LocalCluster
from apiserver.client import Object
from apiserver.cluster import change_index
from apiserver.nodes.simulated.shell import interpreter
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.fixtures.clusters import _describe
from apiserver.testing.local_backend import LocalBackend
from apiserver.testing.test_api import serve_test_api
from kvcluster.errors import IncompleteRecordError, UnusedFaultError
from kvcluster.harness.failures import Failure
from kvcluster.harness.faults import request_log
from tests.helpers.builders import config_map
from tests.helpers.repetitions import integration_after

SIZE = 5
SMALL = ApiServerConfig(max_logged_requests=SIZE, max_log_lines=SIZE)
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"containers": [{"name": "c", "image": "i"}]},
}


@pytest.fixture(scope="module")
def small_cluster() -> Iterator[LocalCluster]:
    with LocalCluster(time="manual", server=SMALL) as cluster:
        yield cluster


@pytest.fixture
def kube(small_cluster: LocalCluster) -> LocalCluster:
    small_cluster.reset()
    return small_cluster


def send(kube: LocalCluster, method: str, *arguments: object, user_agent: str = "operator") -> None:
    """Calls a method of the asynchronous client, as the code under test."""

    async def call() -> None:
        await getattr(kube.aio.client(user_agent=user_agent), method)(*arguments)

    thread_of(kube).run(call)


def flood(kube: LocalCluster, user_agent: str = "operator") -> None:
    for _ in range(SIZE):
        send(kube, "get", "namespaces", "default", user_agent=user_agent)


def compact(kube: LocalCluster) -> None:
    async def call() -> None:
        store = backend_of(kube).store.client()
        await store.compact((await store.get(b"\0")).revision)

    thread_of(kube).run(call)


def write(kube: LocalCluster, name: str, value: str = "") -> None:
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"key": value}})


def step(kube: LocalCluster) -> float:
    """Returns a time that is later than everything so far."""
    kube.advance(seconds=2)
    return kube.now_s()


# The request log ------------------------------------------------------------------------------------------------------


def test_only_a_query_that_could_select_a_dropped_request_raises(kube):
    send(kube, "create", "configmaps", config_map("a"))
    flood(kube)
    with pytest.raises(
        IncompleteRecordError, match=r"dropped 1 that could match verb='create'.*since=.*max_logged_req"
    ):
        kube.requests.count(verb="create")
    for query in (len, list, lambda requests: requests.filter(name="a")):
        with pytest.raises(IncompleteRecordError):
            query(kube.requests)
    assert kube.requests
    assert kube.requests.count(verb="get") == SIZE
    assert kube.requests.count(resource="secrets") == 0
    assert kube.requests.count(verb="create", user_agent="other") == 0


def test_dropped_requests_of_components_affect_only_queries_for_components(kube):
    flood(kube, "kubelet/kvcluster")
    flood(kube, "kubelet/kvcluster")
    assert (len(kube.requests), kube.requests.count(), bool(kube.requests)) == (0, 0, False)
    with pytest.raises(IncompleteRecordError):
        kube.requests.count(user_agent="kubelet")


def test_requests_of_too_many_kinds_affect_every_query(kube, monkeypatch):
    monkeypatch.setattr(request_log, "MAX_KINDS", 0)
    send(kube, "list", "pods")
    flood(kube)
    with pytest.raises(IncompleteRecordError):
        kube.requests.count(verb="list")


@pytest.mark.integration
def test_a_count_is_either_right_or_an_error(kube):
    rng, sent, outcomes = random.Random(0), [], set()
    for _ in range(40):
        resource, now_s = (
            rng.choice(["pods", "secrets", "services"]),
            step(kube) if rng.random() < 0.3 else kube.now_s(),
        )
        send(kube, "list", resource)
        sent.append((now_s, resource))
        since, asked = rng.choice(sent[-2 * SIZE :])
        selected = [number for number, (time_s, resource) in enumerate(sent) if time_s >= since and resource == asked]
        is_dropped = selected[0] < len(sent) - SIZE
        outcomes.add(is_dropped)
        if is_dropped:
            with pytest.raises(IncompleteRecordError):
                kube.requests.count(resource=asked, since=since)
        else:
            assert kube.requests.count(resource=asked, since=since) == len(selected)
    assert outcomes == {True, False}


def test_a_wait_raises_only_if_dropped_requests_could_have_ended_it(kube):
    flood(kube)
    flood(kube)
    assert len(kube.requests.wait(verb="get")) == SIZE
    with pytest.raises(IncompleteRecordError):
        kube.requests.wait(2 * SIZE, timeout_s=0, verb="get")
    with pytest.raises(TimeoutError):
        kube.requests.wait(2 * SIZE + 1, timeout_s=0, verb="get")
    with pytest.raises(TimeoutError):
        kube.requests.wait(timeout_s=0, verb="get", since=step(kube))


def test_a_verb_must_be_one_of_its_subresource(kube):
    for resource, verb, verbs in (("pods/log", "watch", "get"), ("pods/eviction", "delete", "create")):
        with pytest.raises(ValueError, match=f"its verbs are: {verbs}$"):
            kube.requests.count(resource=resource, verb=verb)
    streams = ["pods/exec", "pods/attach", "pods/portforward"]
    proxies = ["pods/proxy", "services/proxy", "nodes/proxy"]
    for resources, verbs in (
        (streams, ["get", "create", "*"]),
        (proxies, ["get", "create", "update", "patch", "delete"]),
        (["pods/log"], ["get"]),
        (["pods/*"], ["watch"]),
    ):
        for resource, verb in itertools.product(resources, verbs):
            assert kube.requests.count(resource=resource, verb=verb) == 0


def test_clear_and_reset_close_the_gap(kube):
    for start_anew in (kube.requests.clear, kube.reset):
        flood(kube)
        flood(kube)
        start_anew()
        assert len(kube.requests) == 0


def test_dropping_a_body_keeps_the_name(kube, monkeypatch):
    monkeypatch.setattr(request_log, "MAX_CONTENT_BYTES", 0)
    kube.reset()
    send(kube, "create", "configmaps", config_map("a"))
    send(kube, "create", "configmaps", {"metadata": {"generateName": "b-", "namespace": "default"}})
    (named,), (generated,) = kube.requests.filter(name="a"), kube.requests.filter(name="b-*")
    assert (named.has_generated_name, generated.has_generated_name) == (False, True)
    for read in (named.json, lambda: named.written):
        with pytest.raises(LookupError, match="max_logged_requests"):
            read()


def test_texts_for_people_show_the_gaps(kube):
    write(kube, "a")
    compact(kube)
    flood(kube)
    flood(kube)
    gap = f"the request log dropped {SIZE} of the earlier requests"
    assert gap in str(kube.requests)
    assert f"{SIZE} of them dropped" in repr(kube.requests)
    with pytest.raises(UnusedFaultError, match=gap):
        kube.fail(verb="delete").end()
    report = _describe(kube, Failure(AssertionError()))
    assert gap in report
    assert report.endswith("Changes:\n… a compaction of the store dropped 1 of the earlier changes")


@pytest.mark.parametrize("since", [30, float("nan")])
def test_since_must_be_a_time(kube, since):
    for query in (kube.requests.count, kube.history, lambda since: kube.logs("web", since=since)):
        with pytest.raises(ValueError, match="now_s"):
            query(since=since)


def test_since_must_not_be_in_the_future(kube):
    for query in (kube.requests.count, kube.history, lambda since: kube.logs("web", since=since)):
        with pytest.raises(ValueError, match=r"later than the cluster's clock.*now_s\(\)"):
            query(since=kube.now_s() + 0.1)


@pytest.mark.integration
async def test_the_test_api_reports_a_gap_and_takes_since():
    async with (
        LocalBackend(nodes=0, server=SMALL) as cluster,
        serve_test_api(cluster) as url,
        aiohttp.ClientSession() as http,
    ):
        for _ in range(SIZE + 1):
            await cluster.client(user_agent="operator").list("pods")
        async with http.get(f"{url}/requests/count?verb=list") as response:
            assert response.status == 410
            until_s = float(re.findall(r"later than ([\d.]+)", (await response.json())["error"])[0])
        async with http.get(f"{url}/requests/count?verb=list&since={until_s + 0.5}") as response:
            assert await response.json() == 0


# The history ----------------------------------------------------------------------------------------------------------


def test_only_a_history_that_lost_changes_raises(kube):
    write(kube, "changed")
    write(kube, "gone")
    kube.delete("configmap/gone")
    compact(kube)
    write(kube, "later")
    for reference, lost in (("configmap/changed", 1), ("configmap/gone", 2), ("", 3)):
        with pytest.raises(
            IncompleteRecordError, match=rf"dropped {lost} of the earlier changes.*compaction_interval_s=0"
        ):
            list(kube.history(reference))
    assert [change.action for change in kube.history("configmap/later")] == ["created"]
    assert not kube.history("namespace/default")
    kube.reset()
    assert not kube.history()


def test_a_history_with_a_gap_can_only_be_printed(kube):
    write(kube, "a", "1")
    compact(kube)
    write(kube, "a", "2")
    history = kube.history("configmap/a")
    for text in (str(history), repr(history)):
        assert "dropped 1 of the earlier changes" in text
        assert "data.key: 1 → 2" in text
    for read in (bool, len, tuple, sorted, reversed, lambda changes: changes[0], lambda changes: changes == []):
        with pytest.raises(IncompleteRecordError):
            read(history)


def test_a_namespace_needs_a_reference(kube):
    with pytest.raises(ValueError, match="needs a reference"):
        kube.history(namespace="default")


def test_a_compaction_of_the_only_change_is_noticed(kube):
    kube.set_baseline()
    write(kube, "a")
    compact(kube)
    with pytest.raises(IncompleteRecordError):
        list(kube.history("configmap/a"))


def test_since_selects_the_later_changes(kube):
    write(kube, "a", "1")
    first = step(kube)
    write(kube, "a", "2")
    assert [change.differences for change in kube.history(since=first)] == [["data.key: 1 → 2"]]
    second = step(kube)
    write(kube, "other")
    compact(kube)
    write(kube, "a", "3")
    assert [change.differences for change in kube.history("configmap/a", since=second)] == [["data.key: 2 → 3"]]
    with pytest.raises(IncompleteRecordError):
        list(kube.history("configmap/a", since=first))


def test_a_compaction_beyond_the_index_affects_every_object(kube, monkeypatch):
    monkeypatch.setattr(change_index, "MAX_CHANGES", 1)
    write(kube, "a")
    write(kube, "b")
    assert len(kube.history()) == 2
    compact(kube)
    with pytest.raises(IncompleteRecordError, match="may have dropped"):
        list(kube.history("configmap/a"))
    assert not kube.history("configmap/a", since=step(kube))


# The log of a container -----------------------------------------------------------------------------------------------


@pytest.mark.integration
def test_a_log_that_dropped_lines_raises_also_after_a_restore(kube):
    kube.apply(POD)
    kube.wait("pod/web", "Running")
    kube.pods().write_log("error")
    assert kube.logs("web").endswith("error\n")
    kube.pods().write_log(["noise"] * SIZE)
    since = step(kube)
    kube.pods().write_log("done")
    for _ in range(2):
        with pytest.raises(
            IncompleteRecordError, match=r"container c in pod/web dropped 3 of its lines.*max_log_lines"
        ):
            kube.logs("web")
        assert kube.logs("web", since=since) == "done\n"
        kube.restore(kube.snapshot())


def test_each_run_of_a_container_has_its_own_gap(kube):
    kube.apply(POD)
    kube.wait("pod/web", "Running")
    kube.pods().write_log(["noise"] * SIZE)
    kube.advance(seconds=2)
    with kube.pods().fail():
        kube.wait("pod/web", lambda pod: pod["status"]["containerStatuses"][0]["restartCount"] == 1)
    assert "noise" not in kube.logs("web")
    with pytest.raises(IncompleteRecordError):
        kube.logs("web", previous=True)


def build_script_pod(script: str, restart_policy: str = "Always") -> Object:
    container = {"name": "c", "image": "busybox", "command": ["sh", "-c", script]}
    return {**POD, "spec": {"containers": [container], "restartPolicy": restart_policy}}


def test_a_log_raises_once_its_script_is_cut_off(kube, monkeypatch):
    monkeypatch.setattr(interpreter, "MAX_ITERATIONS", 4)
    kube.apply(build_script_pod("while true; do echo tick; sleep 10; done"))
    kube.wait("pod/web", "Running")
    kube.advance(35)
    assert kube.logs("web") == "tick\n" * 4
    kube.advance(10)
    for since in (None, kube.now_s()):
        with pytest.raises(IncompleteRecordError, match=r"does too much to be simulated.* from \d{4}-\S+Z on"):
            kube.logs("web", since=since)


def test_a_silent_loop_and_a_run_that_ended_in_time_have_complete_logs(kube, monkeypatch):
    monkeypatch.setattr(interpreter, "MAX_ITERATIONS", 4)
    kube.apply(build_script_pod("echo up; while true; do sleep 1; done"))
    kube.advance(10)
    assert kube.logs("web") == "up\n"
    kube.reset()
    kube.pods().finish(seconds=15)
    kube.apply(build_script_pod("while true; do echo tick; sleep 10; done", "Never"))
    kube.advance(50)
    assert kube.logs("web") == "tick\n" * 2


COUNTER = "i=0; while [ $i -lt 3000 ]; do i=$((i+1)); sleep 0.01; done; exit 1"


@pytest.mark.parametrize("field", integration_after(1, ["containers", "initContainers"]))
def test_a_phase_that_rests_on_a_cut_off_script_warns(field):
    pod = build_script_pod(COUNTER, "Never")
    if field == "initContainers":
        pod["spec"] = {"initContainers": pod["spec"]["containers"], "containers": [{"name": "web", "image": "nginx"}]}
    with pytest.warns(AssumedOutcomeWarning, match="never exits"), LocalCluster(time="manual") as kube:
        kube.apply(pod)
        kube.advance(30)


@pytest.mark.integration
@pytest.mark.filterwarnings("error::apiserver.AssumedOutcomeWarning")
def test_a_certain_or_stated_phase_does_not_warn():
    with LocalCluster(time="manual") as kube:
        kube.pods(name="rule").keep_running()
        for name, script, stated in (
            ("loop", "while true; do echo tick; sleep 0.01; done", {}),
            ("sleep", "sleep infinity", {}),
            ("not-yet", COUNTER.replace("0.01", "1"), {}),
            ("rule", COUNTER, {}),
            ("all", COUNTER, {"nodes.kvcluster/exit-code": "1"}),
            ("one", COUNTER, {"nodes.kvcluster/exit-code.c": "1"}),
        ):
            kube.apply({**build_script_pod(script, "Never"), "metadata": {"name": name, "annotations": stated}})
        kube.advance(30)
        assert {pod["metadata"]["name"] for pod in kube.list("pods") if pod["status"]["phase"] == "Failed"} == {
            "all",
            "one",
        }


def test_a_limit_must_be_positive():
    with pytest.raises(ValueError, match="at least 1"):
        LocalCluster(server=ApiServerConfig(max_log_lines=0))
