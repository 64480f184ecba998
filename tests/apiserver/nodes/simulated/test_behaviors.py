"""Simulated containers behave as their image and command suggest: `sleep 5` exits after 5 s, and `false` fails."""

from __future__ import annotations

from math import inf

import pytest

from apiserver.nodes.pods import validate_image_name
from apiserver.nodes.simulated.containers.behaviors import Behavior, find_behaviors
from apiserver.nodes.simulated.containers.image_names import is_missing
from tests.apiserver.nodes.simulated.conftest import container_status, create_pod


def script(text: str) -> list[str]:
    return ["/bin/sh", "-c", text]


def behavior_of(image: str, command: list[str]) -> Behavior:
    """Returns the behavior of a container in a pod that is meant to complete."""
    container = {"name": "c", "image": image, "command": command}
    return find_behaviors(
        {"metadata": {"name": "p"}, "spec": {"restartPolicy": "Never", "containers": [container]}}, ()
    )["c"]


@pytest.mark.parametrize(
    ("command", "after_s", "exit_code"),
    [
        (["sleep", "5"], 5, 0),
        (["sleep", "1m", "2.5"], 62.5, 0),
        (["sleep", "infinity"], inf, 0),
        (["tail", "-f", "/dev/null"], inf, 0),
        (["/bin/true"], 0, 0),
        (["false"], 0, 1),
        (["exit", "3"], 0, 3),
        (["nginx", "-g", "daemon off;"], inf, 0),
        (script("exit 1"), 0, 1),
        (["bash", "-ec", "sleep 3; exit 2"], 3, 2),
        (script("date; echo Hello from the Kubernetes cluster"), 0, 0),
        (script("echo hello && sleep 3600"), 3600, 0),
        (script("false && sleep 9 || exit 4"), 0, 4),
        (script("while true; do echo hi; sleep 1; done"), inf, 0),
        (script("trap 'exit 0' TERM; sleep infinity & wait"), inf, 0),
        (script("# comment\nMODE=fast\necho 'a; b' >/tmp/log 2>&1\nexec sleep 7 2>/dev/null\n"), 7, 0),
        (script("echo 'unfinished"), 0, 2),
        (script("set -e; false; echo done"), 0, 1),
        (["sh", "-ec", "false; echo done"], 0, 1),
        (["bash", "-e", "-c", "exit 1"], 0, 1),
        (["bash", "-euo", "pipefail", "-c", "false | true"], 0, 1),
        (script("cat /etc/hostname; exit 1"), 0, 1),
        (["bash", "-c", "names=(a b); ls &>/dev/null; cat <<<text; exit ${DB_PORT:-3}"], 0, 3),
        (["bash", "-ec", "value=$(false; echo a)"], 0, 0),
        (["dash", "-ec", "value=$(false; echo a)"], 0, 1),
        (["tini", "--", "busybox", "false"], 0, 1),
        (script("timeout 2 sleep 9"), 2, 143),
        (script("./run; exit 1"), 0, 1),
        (script("sleep $UNSET"), 0, 1),
        (script("until nc -z db 5432; do sleep 1; done; exit 1"), 0, 1),
        (script("cat /etc/hostname; sleep infinity"), inf, 0),
        (script("./prepare; sleep 60"), 60, 0),
        (["bash", "-c", "--", "while true; do sleep 30; done"], inf, 0),
    ],
)
def test_the_exit_of_common_commands_is_known(command, after_s, exit_code):
    assert behavior_of("busybox", command).end[:2] == (after_s, exit_code)


@pytest.mark.parametrize(
    "command",
    [
        [],
        ["./run"],
        script("if [ -f x ]; then exit 1; fi"),
        script("sleep $(cat /delay)"),
        script("while true; do nc -z db 5432 && break; sleep 1; done"),
        script("while :; do\n  if pg_isready; then exit 0; fi\ndone"),
        ["sh"],
        ["exit", "1" * 5000],
        script("1" * 200_000),
    ],
)
def test_the_exit_of_other_commands_is_unknown(command):
    behavior = behavior_of("busybox", command)
    assert behavior.end.exit_code == 0 and behavior.end.after_s <= 1 and behavior.assumptions


def test_without_a_command_the_image_determines_the_behavior():
    assert behavior_of("registry.k8s.io/pause:3.10", []).end.after_s == inf
    assert behavior_of("docker.io/library/nginx:1.27@sha256:0", []).end.after_s == inf


@pytest.mark.parametrize(
    "image",
    [
        "nginx:does-not-exist",
        "nosuchimage",
        "nonexistent:1",
        "registry.invalid/app",
        "web:404",
        "nginx:1.161",
        "invalid",
        "acme/not-found:1",
        "web:invalid",
        "invalid.example:5000/app",
    ],
)
def test_some_names_mean_images_that_do_not_exist(image):
    assert is_missing(image) and validate_image_name(image) is None


def test_images_with_other_valid_names_exist():
    names = ["nginx", "localhost:5000/a/b_c:1.0", "ghcr.io/a/b@sha256:" + "0" * 64, "cache-invalidator:v1", "app:1404"]
    names += [
        "acme/not-found-page:2",
        "acme/invalid-orders:1",
        "app:1-invalid",
        "app.invalid:1",
        "my-invalid.example/app",
    ]
    assert [image for image in names if is_missing(image) or validate_image_name(image)] == []
    assert all(map(validate_image_name, ["Web:1", "web::1", ""]))


# On a node ------------------------------------------------------------------------------------------------------------


@pytest.fixture
def state(pod):
    """`state(name)` returns what `pod` does, without readiness."""
    return lambda name="web-0": pod(name)[:3]


async def test_a_pod_terminates_with_its_command(fleet, client, api, state, eventually, clock, settle):
    await fleet(1)
    await create_pod(client, policy="Never", command=["sleep", "30"])
    await create_pod(client, "broken", policy="Never", command=script("exit 3"))
    await eventually(lambda: state() == ("Running", "running", 0) and state("broken") == ("Failed", "Error", 0))
    assert container_status(api, "broken")["state"]["terminated"]["exitCode"] == 3
    clock.advance(28.0)
    await settle()
    assert state()[0] == "Running"
    await eventually(lambda: state() == ("Succeeded", "Completed", 0), step_s=0.5)


async def test_a_job_runs_as_long_as_its_command(fleet, client, state, eventually, clock, settle):
    await fleet(1)
    labels = {"batch.kubernetes.io/job-name": "j"}
    await create_pod(client, policy="Never", labels=labels, command=["sleep", "infinity"])
    await create_pod(client, "unknown", policy="Never", labels=labels, command=["./run"])
    await eventually(lambda: state("unknown")[0] == "Succeeded", step_s=0.1)
    clock.advance(1000.0)
    await settle()
    assert state()[0] == "Running"


async def test_annotations_override_the_command(fleet, client, state, eventually, settle):
    await fleet(1)
    await create_pod(client, command=["true"], annotations={"nodes.kvcluster/simulate": "keep-running"})
    ends = {"nodes.kvcluster/complete-after-seconds": "0", "nodes.kvcluster/exit-code": "4"}
    await create_pod(client, "job", policy="Never", command=["sleep", "infinity"], annotations=ends)
    await eventually(lambda: state()[0] == "Running" and state("job") == ("Failed", "Error", 0))
    await settle()
    assert state() == ("Running", "running", 0)


async def test_a_port_of_the_node_is_given_to_one_pod_only(fleet, client, api, eventually):
    await fleet(1)
    await create_pod(client, host_port=8080)
    await eventually(lambda: api.one("pods", "web-0")["status"]["phase"] == "Running")
    await create_pod(client, "late", host_port=8080)
    await create_pod(client, "other", host_port=8081)
    await eventually(lambda: api.one("pods", "late")["status"]["phase"] == "Failed", step_s=0.1)
    assert api.one("pods", "late")["status"]["reason"] == "NodePorts"
    assert "containerStatuses" not in api.one("pods", "late")["status"]
    assert api.one("pods", "other")["status"]["phase"] == "Running"


async def test_a_pod_that_no_scheduler_has_placed_may_be_too_large(fleet, client, api, eventually):
    await fleet(1)
    containers = [{"name": "c", "image": "web:1", "resources": {"requests": {"cpu": "5"}}}]
    for name in ("first", "second"):
        spec = {"nodeName": "node-0", "containers": containers}
        await client.create("pods", {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
        await eventually(
            lambda name=name: api.one("pods", name).get("status", {}).get("phase") in ("Running", "Failed")
        )
    status = api.one("pods", "second")["status"]
    text = "Pod was rejected: Node didn't have enough resource: cpu, requested: 5000, used: 5000, capacity: 8000"
    assert (status["reason"], status["message"]) == ("OutOfcpu", text)
