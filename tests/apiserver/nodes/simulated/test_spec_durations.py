"""With realistic delays, the durations in a pod's spec apply: those of its probes, and a script's trap for SIGTERM."""

from __future__ import annotations

from math import inf
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.nodes.simulated.containers.command_outcomes import COMMAND, NO_INPUTS, Exit, predict_pod, predict_trap
from tests.helpers.builders import container, pod

realistic = pytest.mark.kube(time="manual", delays="realistic")


def probe(delay_s: int, **fields: Any) -> Object:
    return {"tcpSocket": {"port": 80}, "initialDelaySeconds": delay_s, **fields}


def read_status(kube: LocalCluster, name: str) -> Object:
    return kube.get(f"pod/{name}")["status"]["containerStatuses"][0]


def list_names(kube: LocalCluster, field: str) -> set[str]:
    """Returns the pods whose container is "started" or "ready"."""
    return {each["metadata"]["name"] for each in kube.list("pods") if each["status"]["containerStatuses"][0][field]}


@realistic
@pytest.mark.parametrize("restores", [False, True])
def test_probes_wait_for_their_initial_delay(kube: LocalCluster, restores: bool):
    containers = {
        "readiness": container(readinessProbe=probe(30)),
        "startup": container(startupProbe=probe(30)),
        "both": container(startupProbe=probe(10), readinessProbe=probe(30)),
        "threshold": container(readinessProbe=probe(10, successThreshold=3, periodSeconds=10)),
        "liveness": container(livenessProbe=probe(30)),
    }
    kube.apply([pod(name, containers=[spec]) for name, spec in containers.items()])
    kube.advance(5)
    if restores:
        kube.restore(kube.snapshot())
    kube.advance(24)
    assert list_names(kube, "started") == containers.keys() - {"startup"}
    assert list_names(kube, "ready") == {"liveness"}
    kube.advance(5)
    assert list_names(kube, "ready") == containers.keys()


@realistic
def test_a_container_exits_during_its_initial_delay(kube: LocalCluster):
    short = container(command=["sleep", "10"], readinessProbe=probe(300))
    kube.apply(pod(restartPolicy="Never", containers=[short]))
    kube.advance(15)
    assert kube.get("pod/p")["status"]["phase"] == "Succeeded"


@realistic
def test_a_rule_makes_no_container_ready_during_its_initial_delay(kube: LocalCluster):
    slow = container(command=["sleep", "600"], readinessProbe=probe(60))
    for rule in ("finish", "fail", "evict"):
        getattr(kube.pods(name=rule), rule)()
        kube.create(pod(rule, restartPolicy="Never", containers=[slow]))
    kube.advance(2)
    for _ in range(8):
        assert not list_names(kube, "ready")
        kube.advance(1)
    assert [each["status"]["phase"] for each in kube.list("pods")] == ["Failed", "Failed", "Succeeded"]


@realistic
def test_a_probe_does_not_fail_during_its_initial_delay(kube: LocalCluster):
    kube.apply(pod(containers=[container(readinessProbe={"exec": {"command": ["false"]}, "initialDelaySeconds": 30})]))
    kube.advance(25)
    assert "Unhealthy" not in [event["reason"] for event in kube.list("events")]
    kube.advance(10)
    assert "Unhealthy" in [event["reason"] for event in kube.list("events")]


def shell(script: str, **fields: Any) -> Object:
    return container("main", "busybox", command=["sh", "-c", script], **fields)


SLOW_TRAP = "trap 'sleep 20; exit 3' TERM"


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        (f"{SLOW_TRAP}; sleep infinity & wait", Exit(20, 3)),
        (f"{SLOW_TRAP}; while true; do sleep 7; done", Exit(24, 3)),
        (f"{SLOW_TRAP}; while :; do :; done", Exit(20, 3)),
        (f"{SLOW_TRAP}; ./server & wait $!", Exit(20, 3)),
        (f"{SLOW_TRAP}; sleep infinity", Exit(inf)),
        (f"{SLOW_TRAP}; ./server", Exit(inf)),
        (f"{SLOW_TRAP}; ./setup; exec ./server", None),
        (f"{SLOW_TRAP}; ./setup; ./server & wait", Exit(20, 3)),
        (f"{SLOW_TRAP}; exec sleep infinity", None),
        (f"{SLOW_TRAP}; trap - TERM; sleep infinity & wait", None),
        (f"sleep 20; {SLOW_TRAP}; sleep infinity & wait", None),
        (f"({SLOW_TRAP}; sleep infinity & wait) & wait", None),
        (f'exec tini -- sh -c "{SLOW_TRAP}; sleep infinity & wait"', Exit(20, 3)),
        ("trap '' TERM; sleep 30; exit 2", Exit(20, 2)),
        ("trap exit TERM; sleep infinity & wait", Exit(0, 143)),
        ("trap 'echo bye' 15; sleep infinity & wait", Exit(0, 143)),
        ("trap 'echo bye' TERM; while true; do sleep 1; done", Exit(inf)),
        ("trap 'stop=1' INT SIGTERM; until [ $stop ]; do sleep 1; done; sleep 5", Exit(5, 0)),
        ("trap 'kill $!; wait; sleep 2; exit 0' TERM; sleep infinity & wait", Exit(2, 0)),
        ("trap 'sleep 5' EXIT; trap 'exit 1' TERM; sleep infinity & wait", Exit(5, 1)),
    ],
)
def test_the_exit_after_a_sigterm_at_10_s(script: str, expected: Exit | None):
    manifest = pod(containers=[shell(script)])
    trap = predict_trap(manifest, shell(script), predict_pod(manifest)["main"][COMMAND], NO_INPUTS, 10)
    assert (trap and trap.end._replace(after_s=trap.end.after_s - 10)) == expected


def test_another_stop_signal_runs_no_trap_for_sigterm():
    spec = shell(f"{SLOW_TRAP}; sleep infinity & wait", lifecycle={"stopSignal": "SIGUSR1"})
    manifest = pod(containers=[spec])
    assert predict_trap(manifest, spec, predict_pod(manifest)["main"][COMMAND], NO_INPUTS, 10) is None


def list_exit_codes(kube: LocalCluster) -> dict[str, int]:
    states = {each["metadata"]["name"]: each["status"]["containerStatuses"][0]["state"] for each in kube.list("pods")}
    return {name: state["terminated"]["exitCode"] for name, state in states.items() if "terminated" in state}


@realistic
def test_a_trap_decides_the_exit_unless_a_rule_or_an_annotation_does(kube: LocalCluster):
    scripts = dict.fromkeys(("trap", "rule", "annotation", "other-annotation"), f"{SLOW_TRAP}; sleep infinity & wait")
    scripts["about-to-exit"] = f"{SLOW_TRAP}; sleep 10 & wait"
    scripts["ignores"] = "trap '' TERM; sleep infinity"
    annotations = {
        "annotation": {"nodes.kvcluster/terminate-after-seconds": "0"},
        "other-annotation": {"nodes.kvcluster/cpu-usage": "1"},
    }
    kube.pods(name="rule").handle_term()
    for name, script in scripts.items():
        manifest = pod(name, containers=[shell(script)])
        manifest["metadata"] |= {"finalizers": ["example.com/keep"], "annotations": annotations.get(name, {})}
        kube.create(manifest)
    kube.advance(5)
    for name in scripts:
        kube.delete(f"pod/{name}", wait=False)
    kube.advance(18)
    assert list_exit_codes(kube) == {"rule": 0, "annotation": 143}
    kube.advance(4)
    assert list_exit_codes(kube) == {"rule": 0, "annotation": 143, "trap": 3, "other-annotation": 3, "about-to-exit": 3}
    kube.advance(10)
    assert list_exit_codes(kube)["ignores"] == 137


@pytest.mark.kube(time="manual")
def test_the_default_delays_ignore_initial_delays_and_traps(kube: LocalCluster):
    kube.apply(pod(containers=[shell(f"{SLOW_TRAP}; sleep infinity & wait", readinessProbe=probe(300))]))
    kube.advance(1)
    assert read_status(kube, "p")["ready"]
    kube.delete("pod/p", wait=False)
    kube.advance(1)
    assert not kube.list("pods")


def test_a_trap_runs_in_a_loop_that_has_outrun_the_budget():
    script = f"{SLOW_TRAP}; i=0; while true; do i=$((i+1)); sleep 1; done"
    manifest = pod(containers=[shell(script)])
    trap = predict_trap(manifest, shell(script), predict_pod(manifest)["main"][COMMAND], NO_INPUTS, 86_400)
    assert trap is not None and trap.end.exit_code == 3 and 86_420 <= trap.end.after_s <= 86_421
