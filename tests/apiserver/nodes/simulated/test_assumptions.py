"""Simulated nodes record what they assume, and can fail a pod whose exit code they do not know."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.diagnosis.assumptions import describe_assumptions
from apiserver.nodes.reports import assumptions
from apiserver.nodes.reports.assumptions import Assumptions, Outcome
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.local_backend import fail_unknown_outcomes
from tests.helpers.builders import container, deployment, job, pod
from tests.helpers.repetitions import integration_after, integration_after_rows
from tests.helpers.simulation_failures import take_failures


def script(text: str, name: str = "c", **fields: object) -> Object:
    return container(name, "busybox", command=["sh", "-c", text], **fields)


def read_record(kube: LocalCluster) -> Assumptions:
    record: Assumptions = thread_of(kube).run(backend_of(kube).reports.read_assumptions)
    return record


def list_outcomes(kube: LocalCluster) -> set[tuple[str, str, Outcome]]:
    return {(each.workload, each.container, each.outcome) for each in read_record(kube).pods}


def run(kube: LocalCluster, *objects: Object, seconds: float = 5) -> None:
    kube.apply(list(objects))
    kube.advance(seconds)
    kube.settle()


@pytest.fixture
def lenient() -> Iterator[LocalCluster]:
    with LocalCluster(time="manual") as kube:
        yield kube


@pytest.fixture
def strict() -> Iterator[LocalCluster]:
    """A cluster like that of `apiserver run`."""
    kube = LocalCluster(time="manual")
    fail_unknown_outcomes(backend_of(kube))
    with kube:
        yield kube


@pytest.mark.parametrize(
    ("assumes_success", "outcome", "phase"),
    [(True, Outcome.COMPLETES, "Succeeded"), (False, Outcome.UNKNOWN, "Failed")],
)
def test_an_unknown_program_in_a_trap_is_recorded(assumes_success: bool, outcome: Outcome, phase: str):
    guess = script("trap './drain; exit $?' TERM; sleep infinity & wait")
    pods = [
        pod("server", containers=[guess]),
        pod("task", restartPolicy="Never", containers=[guess]),
        pod("certain", restartPolicy="Never", containers=[script("trap 'exit 0' TERM; sleep infinity & wait")]),
    ]
    for manifest in pods:
        manifest["metadata"]["finalizers"] = ["example.com/keep"]
    kube = LocalCluster(time="manual", delays="realistic")
    if not assumes_success:
        fail_unknown_outcomes(backend_of(kube))
    with kube:
        run(kube, *pods)
        for manifest in pods:
            kube.delete(f"pod/{manifest['metadata']['name']}", wait=False)
        kube.advance(5)
        assert list_outcomes(kube) == {("Pod/server", "c", Outcome.RUNS_TRAP), ("Pod/task", "c", outcome)}
        assert "reacts to SIGTERM" in describe_assumptions(read_record(kube))
        assert [kube.get(f"pod/{name}")["status"]["phase"] for name in ("certain", "task")] == ["Succeeded", phase]


@pytest.mark.integration
def test_the_record_outlives_the_pod_and_is_restored_with_the_cluster(lenient: LocalCluster):
    run(lenient, pod("first", restartPolicy="Never", containers=[script("./migrate $(HOME)")]))
    lenient.delete("pod/first")
    snapshot = lenient.snapshot()
    run(lenient, job("second"))
    assert describe_assumptions(read_record(lenient)).count("succeeds") == 2

    lenient.restore(snapshot)
    assert describe_assumptions(read_record(lenient)).splitlines()[1:] == [
        "  pod default/first, container c: `sh -c ./migrate $(HOME)` succeeds"
    ]
    lenient.reset()
    assert describe_assumptions(read_record(lenient)) == ""


@pytest.mark.integration
def test_only_what_is_neither_certain_nor_stated_is_recorded(lenient: LocalCluster):
    lenient.pods(name="ruled").finish()
    run(
        lenient,
        deployment("web", replicas=3),
        pod("init", initContainers=[script("./prepare", "prepare")], containers=[container(image="pause")]),
        pod("fails", restartPolicy="Never", containers=[script("./migrate; exit 1")]),
        pod("certain", restartPolicy="Never", containers=[script("echo hello")]),
        pod("ruled", restartPolicy="Never"),
        pod("annotated", restartPolicy="Never", metadata={"annotations": {"nodes.kvcluster/exit-code": "0"}}),
    )
    [replica_set] = lenient.list("replicasets")
    assert list_outcomes(lenient) == {
        (f"ReplicaSet/{replica_set['metadata']['name']}", "web", Outcome.KEEPS_RUNNING),
        ("Pod/init", "prepare", Outcome.SUCCEEDS),
        ("Pod/fails", "c", Outcome.FAILS),
    }


def test_a_rule_can_state_the_outcome_of_a_running_pod(lenient: LocalCluster):
    run(lenient, pod(restartPolicy="Never", containers=[script("sleep 30; ./check")]))
    lenient.pods().finish()
    lenient.wait("pod/p", "Succeeded")
    assert list_outcomes(lenient) == set()


@pytest.mark.integration
@pytest.mark.pure
def test_a_full_record_counts_what_it_drops(lenient: LocalCluster, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(assumptions, "MAX_ASSUMPTIONS", 2)
    run(lenient, *(job(f"work-{number}") for number in range(5)))
    record = Assumptions.from_json(read_record(lenient).to_json())
    assert describe_assumptions(record, max_lines=1).splitlines()[2:] == [
        "  and 1 more",
        "  and 3 that the record dropped, because it was full",
    ]


@pytest.mark.parametrize("restart", ["Never", "OnFailure"])
def test_a_job_with_an_unknown_outcome_fails_without_a_retry(strict: LocalCluster, restart: str):
    run(strict, job(restart=restart))
    [failed] = [each for each in strict.get("job/work")["status"]["conditions"] if each["type"] == "Failed"]
    [status] = [each["status"] for each in strict.list("pods")]
    terminated = status["containerStatuses"][0]["state"]["terminated"]
    assert (status["phase"], terminated["exitCode"]) == ("Failed", 1)
    for reported in (failed, status, terminated):
        assert reported["reason"] == "OutcomeUnknown"
        assert "--assume-success" in reported["message"] and "--runtime cri" in reported["message"]


@pytest.mark.parametrize(
    ("containers", "phase", "reason"),
    integration_after_rows(
        1,
        [
            ([script("./check && echo PASSED")], "Failed", "OutcomeUnknown"),
            ([script("./check"), script("sleep infinity", "proxy")], "Failed", "OutcomeUnknown"),
            ([script("i=0; while [ $i -lt 5000 ]; do i=$((i + 1)); done; echo PASSED")], "Failed", "OutcomeUnknown"),
            ([script("coproc ./check; echo PASSED")], "Failed", "OutcomeUnknown"),
            ([container("c", "tests:1", args=["test", "./..."])], "Failed", "OutcomeUnknown"),
            ([container("c", "tests:1", args=["export", "report"])], "Failed", "OutcomeUnknown"),
            ([container("c", "tests:1", args=["sh", "-c", "test a = a"])], "Succeeded", None),
            ([container("c", "busybox", args=["test", "a", "=", "a"])], "Succeeded", None),
            ([script("./check; exit 3")], "Failed", None),
            ([script("echo hello")], "Succeeded", None),
            ([script("while true; do ./work; sleep 1; done")], "Running", None),
            ([container(image="nginx")], "Running", None),
        ],
    ),
)
def test_only_an_unknown_exit_code_fails_a_pod(
    strict: LocalCluster, containers: list[Object], phase: str, reason: str | None
):
    helpers = [script("echo ready", "prepare"), script("./mesh", "sidecar", restartPolicy="Always")]
    run(strict, pod(restartPolicy="Never", initContainers=helpers, containers=containers))
    status = strict.get("pod/p")["status"]
    assert (status["phase"], status.get("reason")) == (phase, reason)
    assert ("Pod/p", "sidecar", Outcome.KEEPS_RUNNING) in list_outcomes(strict)
    if reason:
        assert strict.logs("pod/p", container="c").splitlines() == ["c started", f"simulated node: {status['message']}"]


@pytest.mark.parametrize("restart", ["Never", "OnFailure"])
@pytest.mark.parametrize(
    "check",
    integration_after(
        1, [script("./check && echo PASSED", "check"), container("check", "tests:1"), container("check", "postgres")]
    ),
)
def test_an_init_container_with_an_unknown_exit_code_fails_its_job(strict: LocalCluster, restart: str, check: Object):
    checks = job(restart=restart)
    checks["spec"]["template"]["spec"] |= {
        "initContainers": [script("true", "first"), check],
        "containers": [script("true")],
    }
    run(strict, checks)
    [failed] = [each for each in strict.get("job/work")["status"]["conditions"] if each["type"] == "Failed"]
    [status] = [each["status"] for each in strict.list("pods")]
    terminated = status["initContainerStatuses"][1]["state"]["terminated"]
    assert failed["reason"] == status["reason"] == terminated["reason"] == "OutcomeUnknown"
    assert status["containerStatuses"][0]["state"] == {"waiting": {"reason": "PodInitializing"}}
    assert list_outcomes(strict) == {("Job/work", "check", Outcome.UNKNOWN)}


@pytest.mark.parametrize(
    ("command", "suffix", "value", "outcome"),
    integration_after_rows(
        1,
        [
            ("./migrate", ".prepare", "0", "Succeeded"),
            ("./migrate", ".prepare", "3", "Failed"),
            ("until pg_isready; do sleep 1; done", ".prepare", "0", "Succeeded"),
            ("until nc -z db 5432; do sleep 1; done", ".prepare", "0", "Pending"),
            ("./migrate", ".prepare", "255", "Failed"),
            ("./migrate", ".prepare", "256", "OutcomeUnknown"),
            ("./migrate", "", "0", "OutcomeUnknown"),
            ("./migrate", ".c", "0", "OutcomeUnknown"),
        ],
    ),
)
def test_an_annotation_states_the_exit_code_of_an_init_container(
    strict: LocalCluster, command: str, suffix: str, value: str, outcome: str
):
    manifest = pod(restartPolicy="Never", initContainers=[script(command, "prepare")], containers=[script("true")])
    manifest["metadata"]["annotations"] = {f"nodes.kvcluster/exit-code{suffix}": value}
    run(strict, manifest)
    status = strict.get("pod/p")["status"]
    assert status.get("reason", status["phase"]) == outcome
    if outcome == "OutcomeUnknown":
        assert "nodes.kvcluster/exit-code.prepare" in status["message"]
    assert bool(take_failures(strict)) == (value == "256")


def test_an_invalid_exit_code_of_one_container_is_reported(strict: LocalCluster):
    annotations = {"nodes.kvcluster/exit-code.c": "ok", "nodes.kvcluster/exit-code.absent": "0"}
    run(strict, pod(metadata={"annotations": annotations}))
    assert {event["message"] for event in strict.list("events") if event["reason"] == "InvalidAnnotation"} == {
        "nodes.kvcluster/exit-code.c: 'ok' is not an exit code",
        "nodes.kvcluster/exit-code.absent: the pod has no such container",
    }
    assert "invalid annotation" in take_failures(strict)


def test_the_init_container_of_a_server_is_assumed_to_succeed(strict: LocalCluster):
    run(strict, pod(initContainers=[script("./prepare", "prepare")]))
    assert strict.get("pod/p")["status"]["phase"] == "Running"
    assert ("Pod/p", "prepare", Outcome.SUCCEEDS) in list_outcomes(strict)


@pytest.mark.integration
def test_a_loop_that_counts_runs_for_as_long_as_it_can_be_interpreted(strict: LocalCluster):
    counter = script("i=0; while true; do echo $i; i=$((i + 1)); sleep 1; done")
    run(strict, pod(restartPolicy="Never", containers=[counter]), seconds=600)
    assert strict.get("pod/p")["status"]["phase"] == "Running"
    assert "500" in strict.logs("pod/p").splitlines()
    strict.advance(hours=1)
    assert strict.get("pod/p")["status"]["reason"] == "OutcomeUnknown"


@pytest.mark.parametrize("value", integration_after(1, ["-1", "one", "1 ", "1000"]))
def test_an_invalid_exit_code_in_an_annotation_states_no_outcome(strict: LocalCluster, value: str):
    metadata = {"annotations": {"nodes.kvcluster/exit-code": value}}
    run(
        strict,
        pod("unknown", restartPolicy="Never", metadata=metadata, containers=[script("./check")]),
        pod("fails", restartPolicy="Never", metadata=metadata, containers=[script("exit 3")]),
    )
    assert strict.get("pod/unknown")["status"].get("reason") == "OutcomeUnknown"
    assert strict.get("pod/fails")["status"]["phase"] == "Failed"
    messages = [event["message"] for event in strict.list("events")]
    assert f"nodes.kvcluster/exit-code: {value!r} is not an exit code" in messages
    assert "invalid annotation" in take_failures(strict)
