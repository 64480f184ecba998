"""With delays="observed", a pod keeps each state until the client under test has seen it."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from http.client import HTTPException, HTTPResponse
from typing import Any
from unittest import mock
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from apiserver import LocalCluster
from apiserver.cluster.observed import states
from apiserver.cluster.observed.gate import ObserverGate
from apiserver.cluster.observed.states import AFTER_EVENT_S, AFTER_POLL_S, NO_POD, POLLS, Hold
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.fixtures.clusters import _describe
from kvcluster.harness.failures import Failure
from kvcluster.harness.faults.checks import find_checks
from kvcluster.support.timing.clock import TimeMode
from kvcluster.virtual_time.virtual_clock import TIME_MODES
from tests.apiserver.nodes.sequences.kinds import GONE, KINDS, describe_event
from tests.apiserver.nodes.sequences.test_recorded import EXPECTED
from tests.helpers.builders import job, pod
from tests.helpers.repetitions import integration_after, integration_after_rows
from tests.helpers.waiting import WAIT_S

PODS = "/api/v1/namespaces/default/pods"
JOBS = "/apis/batch/v1/namespaces/default/jobs"
JOB = f"{JOBS}/work"
JSON = "application/json"
PROTOBUF = "application/vnd.kubernetes.protobuf"
TABLE = f"{JSON};g=meta.k8s.io;v=v1;as=Table"
METADATA = f"{JSON};g=meta.k8s.io;v=v1;as=PartialObjectMetadata"
NEVER_S = 10 * WAIT_S


@pytest.fixture(autouse=True)
def _without_races(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(states, "AFTER_POLL_S", NEVER_S)
    monkeypatch.setattr(states, "AFTER_EVENT_S", 0.0)


def observed(time: TimeMode = "manual", **arguments: Any) -> LocalCluster:
    return LocalCluster(time=time, delays="observed", **{"observer_timeout_s": NEVER_S, **arguments})


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with observed() as cluster:
        yield cluster


def send(kube: LocalCluster, path: str, accept: str = JSON, agent: str = "runner/1.0") -> HTTPResponse:
    request = Request(kube.url + path, headers={"Accept": accept, "User-Agent": agent})
    response: HTTPResponse = urlopen(request, timeout=WAIT_S)
    return response


def poll(kube: LocalCluster, path: str, accept: str = JSON, agent: str = "runner/1.0", times: int = POLLS) -> bytes:
    """Reads as often as it takes to end a state. The cluster has all the time that it needs in between."""
    for _ in range(times):
        kube.settle(timeout_s=WAIT_S)
        with send(kube, path, accept, agent) as response:
            body = response.read()
    kube.settle(timeout_s=WAIT_S)
    return body


def is_scheduled(kube: LocalCluster) -> bool:
    kube.settle(timeout_s=WAIT_S)
    return "nodeName" in kube.get("pod/p")["spec"]


def report(kube: LocalCluster) -> str:
    return thread_of(kube).run(backend_of(kube).reports.describe_seen_states)


@pytest.mark.parametrize(
    ("suffix", "accept", "counts"),
    integration_after_rows(
        1,
        [
            ("/p", JSON, True),
            ("/p/status", JSON, True),
            ("/p", PROTOBUF, True),
            ("/p", METADATA, False),
            ("/a", JSON, False),
            ("", PROTOBUF, True),
            ("?includeObject=None", TABLE, True),
            ("", f"{METADATA}List", False),
            ("?labelSelector=app=web", JSON, True),
            ("?labelSelector=app=other", JSON, False),
            ("?fieldSelector=status.phase=Running", JSON, False),
            ("?limit=1", JSON, False),
            ("?limit=2", JSON, True),
        ],
    ),
)
def test_a_read_counts_if_it_contains_the_state(kube: LocalCluster, suffix: str, accept: str, counts: bool):
    kube.apply([pod("a"), pod(metadata={"labels": {"app": "web"}})])
    poll(kube, PODS + suffix, accept)
    assert is_scheduled(kube) == counts


@pytest.mark.integration
def test_a_slow_poller_meets_every_recorded_state():
    seen: dict[str, list[str]] = {name: [] for name in KINDS}
    with observed(version="1.34") as kube:
        kube.apply([kind.build_pod(name) for name, kind in KINDS.items()])
        for _ in range(2 * max(map(len, EXPECTED.values()))):
            # Each round takes longer than a container's run and its first backoff. `advance` would end the waits.
            clock = backend_of(kube).clock
            thread_of(kube).run(clock._move_to, clock.monotonic_s() + 15)
            pods = {item["metadata"]["name"]: item for item in json.loads(poll(kube, PODS))["items"]}
            for name, kind in KINDS.items():
                state = describe_event({"type": "ADDED", "object": pods[name]}) if name in pods else GONE
                if kind.delete_at and kind.delete_at in state and seen[name][-1:] == [state]:
                    kube.delete(f"pod/{name}", wait=False)
                seen[name].append(state)
    for name, kind in KINDS.items():
        expected = EXPECTED[name]
        if name in ("deleted-unscheduled", "deleted-succeeded", "deleted-failed"):
            # Without a grace period, one request both marks the pod and removes it. Only a watch gets the state in between.
            expected = [state for state in expected if "deleting" not in state]
        assert kind.to_sequence(seen[name]) == expected, name


def test_the_release_of_one_pod_does_not_check_the_others(kube: LocalCluster):
    kube.apply([pod("other"), pod()])
    kube.settle(timeout_s=WAIT_S)
    with mock.patch.object(ObserverGate, "__call__", autospec=True, side_effect=ObserverGate.__call__) as gate:
        poll(kube, f"{PODS}/p")
    assert {call.args[2]["metadata"]["name"] for call in gate.call_args_list} == {"p"}


@pytest.mark.parametrize("name", integration_after(1, ["job-succeeds", "job-with-init", "job-with-sidecar"]))
def test_the_wait_before_a_container_starts_does_not_shorten_its_run(kube: LocalCluster, name: str):
    kube.pods().finish(seconds=60)
    kube.apply(KINDS[name].build_pod("p"))
    while kube.get("pod/p")["status"]["phase"] == "Pending":
        clock = backend_of(kube).clock
        thread_of(kube).run(clock._move_to, clock.monotonic_s() + 100)
        poll(kube, PODS)
    kube.advance(55)
    assert "running" in kube.get("pod/p")["status"]["containerStatuses"][0]["state"]
    kube.advance(10)
    assert kube.get("pod/p")["status"]["phase"] == "Succeeded"


@pytest.mark.integration
def test_a_list_in_chunks_counts(kube: LocalCluster):
    kube.apply([pod(name, metadata={"annotations": {"a": "x" * 250_000}}) for name in "abcdp"])
    poll(kube, PODS)
    assert is_scheduled(kube)


def test_a_stale_list_does_not_end_a_later_state(kube: LocalCluster):
    kube.apply(pod())
    version = json.loads(poll(kube, PODS))["metadata"]["resourceVersion"]
    poll(kube, f"{PODS}?resourceVersion={version}&resourceVersionMatch=Exact")
    assert report(kube).endswith("not scheduled, [scheduled]")


@pytest.mark.parametrize(
    ("query", "accept", "counts"),
    integration_after_rows(
        1,
        [
            ("", JSON, True),
            ("", PROTOBUF, True),
            ("", TABLE, True),
            ("", METADATA, False),
            ("labelSelector=app=other", JSON, False),
            ("resourceVersion={version}", JSON, False),
            ("resourceVersion={version}&sendInitialEvents=true&resourceVersionMatch=NotOlderThan", JSON, True),
            ("sendInitialEvents=false&resourceVersionMatch=NotOlderThan", JSON, False),
        ],
    ),
)
def test_a_watch_counts_if_it_delivers_the_state(kube: LocalCluster, query: str, accept: str, counts: bool):
    kube.apply(pod())
    query = query.format(version=kube.get("pod/p")["metadata"]["resourceVersion"])
    with send(kube, f"{PODS}?watch=true&allowWatchBookmarks=true&{query}", accept):
        assert is_scheduled(kube) == counts
        assert (kube.get("pod/p")["status"]["phase"] == "Running") == counts


def test_an_informer_needs_only_one_list(kube: LocalCluster):
    kube.apply(pod())
    version = json.loads(poll(kube, PODS, times=1))["metadata"]["resourceVersion"]
    with send(kube, f"{PODS}?watch=true&resourceVersion={version}"):
        assert is_scheduled(kube)


@pytest.mark.integration
def test_what_a_fault_withholds_does_not_count(kube: LocalCluster):
    with send(kube, f"{PODS}?watch=true"):
        with kube.delay_watches(60), kube.cut(verb="list"):
            kube.apply(pod())
            with pytest.raises((HTTPException, ConnectionError)):
                poll(kube, PODS)
            assert report(kube).endswith("[not scheduled]")
        assert is_scheduled(kube)


@pytest.mark.parametrize(
    ("path", "counts"),
    integration_after_rows(
        1,
        [
            (f"{PODS}?labelSelector=job-name=work", True),
            ("/api/v1/pods", True),
            ("/apis/batch/v1/namespaces/default/jobs/work", True),
            (f"{PODS}?labelSelector=job-name=other", False),
            (f"{PODS}?fieldSelector=status.phase=Running", False),
            ("/api/v1/namespaces/kube-system/pods", False),
        ],
    ),
)
def test_a_job_has_no_pod_until_the_client_has_seen_that(kube: LocalCluster, path: str, counts: bool):
    kube.apply(job())
    poll(kube, path)
    assert bool(kube.list("pods")) == counts


@pytest.mark.integration
def test_a_watch_of_pods_drives_a_job_to_its_end(kube: LocalCluster):
    kube.pods().finish()
    with send(kube, f"{PODS}?watch=true"):
        kube.apply(job())
        kube.wait("job/work", "Complete", timeout_s=WAIT_S)


@pytest.mark.parametrize("path", integration_after(1, [JOB, f"{JOB}/status", JOBS]))
def test_polls_of_a_job_alone_drive_it_to_its_end(kube: LocalCluster, path: str):
    kube.pods().finish()
    kube.apply([job(), pod()])
    poll(kube, path, times=10 * POLLS)
    assert kube.get("job/work")["status"]["succeeded"] == 1
    assert not is_scheduled(kube)  # that pod is not the Job's


@pytest.mark.parametrize(
    "between",
    integration_after(1, [f"{PODS}?labelSelector=app=other", f"{PODS}/absent", f"{PODS}/absent/log", "watch"]),
)
def test_polls_of_a_job_release_no_pod_if_the_client_also_looks_at_pods(kube: LocalCluster, between: str):
    kube.apply(job())
    poll(kube, JOB)
    with ExitStack() as stack:
        if between == "watch":
            stack.enter_context(send(kube, f"{PODS}?watch=true&labelSelector=app=other"))
        for _ in range(2 * POLLS):
            poll(kube, JOB, times=POLLS - 1)
            if between != "watch":
                with suppress(HTTPError):
                    poll(kube, between, times=1)
    (held,) = kube.list("pods")
    assert "nodeName" not in held["spec"]


def test_the_client_can_act_on_the_state_that_it_has_seen(kube: LocalCluster):
    kube.apply(pod(nodeName="node-0"))
    poll(kube, PODS)
    assert b"ContainerCreating" in poll(kube, PODS, times=POLLS - 1)
    with pytest.raises(HTTPError) as raised:
        send(kube, f"{PODS}/p/log")
    with raised.value as response:
        assert b"is waiting to start: ContainerCreating" in response.read()


@pytest.mark.parametrize(("state", "ends"), integration_after_rows(1, [("running", True), ("terminated", False)]))
def test_a_followed_log_ends_a_state_only_if_its_container_runs(kube: LocalCluster, state: str, ends: bool):
    kube.apply(pod(nodeName="node-0", initContainers=[{"name": "setup", "image": "busybox", "command": ["true"]}]))
    poll(kube, PODS)
    while state not in kube.get("pod/p")["status"]["initContainerStatuses"][0]["state"]:
        poll(kube, PODS)
    seen = json.loads(poll(kube, f"{PODS}/p", times=1))["status"]
    poll(kube, f"{PODS}/p/log?container=setup&follow=true", times=1)
    assert (kube.get("pod/p")["status"] != seen) == ends


def test_the_time_to_act_begins_when_the_state_is_first_seen(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.undo()
    hold = Hold(NO_POD, 1, timeout_s=10, until_s=10)
    hold.on_poll("get", 9)
    hold.on_poll("list", 10)
    assert hold.until_s == 9 + AFTER_POLL_S
    hold.on_event(10)
    assert hold.until_s == 10 + AFTER_EVENT_S


@pytest.mark.integration
def test_commands_and_components_do_not_count_even_if_their_user_matches():
    with observed(observer_user="*") as kube:
        kube.apply(pod())
        kube.wait("pod/p", "Pending")
        kube.list("pods")
        kube.why()
        assert not is_scheduled(kube)
        assert "pod default/p: [not scheduled]\n" in _describe(kube, Failure(AssertionError()))


@pytest.mark.parametrize(("user", "counts"), integration_after_rows(1, [("", True), ("alice", False)]))
def test_only_the_named_client_counts(user: str, counts: bool):
    with observed(observer_user_agent="runner", observer_user=user) as kube:
        kube.apply(pod())
        poll(kube, PODS, agent="kubectl/1.37")
        assert not is_scheduled(kube)
        poll(kube, PODS)
        assert is_scheduled(kube) == counts
        assert bool(thread_of(kube).run(backend_of(kube).reports.take_observer_warning)) != counts


def test_a_misspelled_observer_causes_a_warning():
    with observed(observer_user_agent="runer") as kube:
        poll(kube, PODS, times=1)
        checks = find_checks(kube)
        assert checks is not None
        with pytest.warns(UserWarning, match=r"runer.* has read no pod or Job, but .*'runner/1\.0'"):
            checks.issue_warnings()  # as the plugin does after a test has passed


@pytest.mark.parametrize("time", integration_after(1, TIME_MODES))
def test_a_pod_that_nobody_reads_moves_on(time: TimeMode):
    with observed(time, observer_timeout_s=0.02) as kube:
        kube.pods().finish()
        kube.apply(job())
        kube.wait("job/work", "Complete", timeout_s=WAIT_S)


@pytest.mark.parametrize("time", integration_after(1, TIME_MODES))
def test_advance_ends_the_wait_and_settle_does_not(time: TimeMode):
    with observed(time) as kube:
        kube.apply(pod())
        assert not is_scheduled(kube)
        kube.advance(WAIT_S)
        assert kube.get("pod/p")["status"]["phase"] == "Running"


@pytest.mark.integration
def test_the_automatic_clock_skips_to_no_deadline_while_a_state_waits():
    with observed("auto") as kube:
        kube.apply(job(activeDeadlineSeconds=3000))
        poll(kube, PODS)
        assert not kube.get("job/work")["status"].get("conditions")


@pytest.mark.integration
def test_a_deleted_pod_no_longer_stops_the_automatic_clock():
    with observed("auto") as kube:
        kube.apply([pod(), {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "old"}}])
        assert not is_scheduled(kube)
        kube.delete("namespace/old", wait=False)
        kube.delete("pod/p")
        kube.settle(timeout_s=WAIT_S)
        assert "old" not in [namespace["metadata"]["name"] for namespace in kube.list("namespaces")]


@pytest.mark.integration
def test_a_reset_forgets_what_was_seen(kube: LocalCluster):
    kube.apply(pod())
    kube.set_baseline()
    for _ in range(2):
        assert not is_scheduled(kube)
        poll(kube, PODS)
        assert report(kube).endswith("default/p: not scheduled, [scheduled]")
        kube.reset()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"observer_user": "alice"}, 'need the delays "observed"'),
        ({"delays": "observed", "observer_timeout_s": 0}, "must be positive"),
        ({"delays": "observed", "runtime": "process"}, "need simulated nodes"),
    ],
)
def test_settings_without_effect_are_rejected(arguments: dict[str, Any], message: str):
    with pytest.raises(ValueError, match=message):
        LocalCluster(**arguments)


@pytest.mark.integration
def test_a_command_that_inspects_the_cluster_does_not_count(kube: LocalCluster):
    kube.apply(pod())
    command = [sys.executable, "-m", "apiserver", "why", f"--kubeconfig={kube.kubeconfig_path}"]
    assert "pod/p" in subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S).stdout
    assert report(kube).endswith("[not scheduled]")


FAILING_CLIENT = f"""
from kubernetes import client, config
api = client.CoreV1Api(config.new_client_from_config())
api.create_namespaced_pod("default", {pod()!r})
while not api.read_namespaced_pod("p", "default").status.container_statuses:
    pass
raise SystemExit(7)
"""


@pytest.mark.integration
@pytest.mark.parametrize(
    ("flags", "code", "output"),
    [
        ("--observer-timeout=1h", 7, "pod default/p: not scheduled, scheduled, ContainerCreating"),
        ("--observer-user=nobody --observer-timeout=10ms", 7, "has read no pod or Job"),
        ("--processes", 2, "--delays observed needs a single-process cluster"),
    ],
)
def test_apiserver_run(flags: str, code: int, output: str):
    command = [
        sys.executable,
        "-m",
        "apiserver",
        "run",
        "--delays=observed",
        *flags.split(),
        "--",
        sys.executable,
        "-c",
        FAILING_CLIENT,
    ]
    result = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
    assert output in result.stderr
    assert result.returncode == code
