"""One table of cases for a container on a real node and under the rule `run`. Both must give what a kubelet gives.

The rows follow Kubernetes 1.37: pkg/kubelet/kubelet_pods.go for variables and /etc, pkg/volume for volumes, pkg/kubelet/prober
for probes, and pkg/kubelet/kuberuntime/kuberuntime_container.go for hooks and termination.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import count

import pytest

from apiserver import LocalCluster, find_run_obstacle
from tests.helpers.builders import config_map, container, pod, pvc, service
from tests.helpers.waiting import WAIT_S

NAMES = (f"p{number}" for number in count())
KEPT = {"finalizers": ["example.com/keep-the-status"]}
SCRATCH = {"name": "v", "emptyDir": {}}
UNTIL_TERM = "trap 'echo term >>/dev/termination-log; exit 0' TERM; touch /tmp/up; while :; do sleep 0.05; done"


@pytest.fixture(scope="module", params=["process", "simulated"])
def kube(request) -> Iterator[LocalCluster]:
    if obstacle := find_run_obstacle():
        pytest.skip(f"the host forbids user namespaces: {obstacle}")
    with LocalCluster(runtime=request.param, nodes=1, time="real") as cluster:
        if request.param == "simulated":
            cluster.pods(image="*").run(optional=True)
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "stringData": {"key": "open"}}
        cluster.apply(
            [config_map("settings", color="blue", run="#!/bin/sh\necho ran"), secret, service("db"), pvc("data")]
        )
        yield cluster


def shell(script: str, name: str = "c", **fields) -> dict:
    return container(name, command=["sh", "-c", script], **fields)


def at(path: str, name: str = "v", **fields) -> dict:
    return {"volumeMounts": [{"name": name, "mountPath": path, **fields}]}


def variables(**values: str) -> dict:
    return {"env": [{"name": name, "value": value} for name, value in values.items()]}


def key(mode: int, **context) -> dict:
    return {
        "volumes": [{"name": "v", "secret": {"secretName": "key", "defaultMode": mode}}],
        "securityContext": context,
    }


def run(*command: str, **fields) -> dict:
    return {"exec": {"command": list(command)}, **fields}


SETTINGS = {"volumes": [{"name": "v", "configMap": {"name": "settings"}}]}
READ_KEY = "cat /key/key 2>/dev/null || echo denied"
WRITE = "touch {}/new 2>/dev/null && echo written || echo read-only"
FROM_FILE = {"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "env", "key": "A"}}}

CASES = {
    # Variables.
    "a reference to an earlier variable": ("echo $B", variables(A="1", B="$(A) $$(A) $(C)"), {}, "1 $(A) $(C)"),
    "a reference to the API server": (
        'test "$A" = "$KUBERNETES_PORT_443_TCP_ADDR" && echo $KUBERNETES_SERVICE_PORT',
        variables(A="$(KUBERNETES_SERVICE_HOST)"),
        {},
        "443",
    ),
    "the links of Services": ("echo $DB_SERVICE_PORT", {}, {}, "80"),
    "no links": ("echo ${DB_SERVICE_PORT-none}", {}, {"enableServiceLinks": False}, "none"),
    "no variable of the test": ("echo ${PYTEST_VERSION-none} ${TMPDIR-none}", {}, {}, "none none"),
    "the container's HOME and PATH": (
        "echo $HOME ${PATH##*:}",
        variables(HOME="/data", PATH="/app/bin"),
        {},
        "/data /app/bin",
    ),
    "a variable from a file": (
        "echo $A",
        {"env": [FROM_FILE]},
        {"volumes": [SCRATCH], "initContainers": [shell("echo \"A='1'\" >/v/env", "i", **at("/v"))]},
        "1",
    ),
    # Volumes.
    "an emptyDir at /tmp": (
        "ls -A /tmp; stat -c %a /tmp",
        at("/tmp"),
        {"volumes": [SCRATCH], "initContainers": [shell("touch /tmp/a", "i", **at("/tmp"))]},
        "a 777",
    ),
    "a mode that an init container has set": (
        "stat -c %a /v",
        at("/v"),
        {"volumes": [SCRATCH], "initContainers": [shell("chmod 700 /v", "i", **at("/v"))]},
        "700",
    ),
    "an emptyDir in memory": (
        "stat -f -c %T /v; df -k --output=size /v | tail -1",
        at("/v"),
        {"volumes": [{"name": "v", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]},
        "tmpfs 1024",
    ),
    "a read-only mount": (WRITE.format("/v"), at("/v", readOnly=True), {"volumes": [SCRATCH]}, "read-only"),
    "a read-only claim": (
        WRITE.format("/v"),
        at("/v"),
        {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data", "readOnly": True}}]},
        "read-only",
    ),
    "a ConfigMap": (
        "readlink /v/color; stat -Lc %a /v/color; " + WRITE.format("/v"),
        at("/v"),
        SETTINGS,
        "..data/color 644 read-only",
    ),
    "a subPath over a file of the image": (
        "cat /etc/os-release",
        at("/etc/os-release", subPath="color"),
        SETTINGS,
        "blue",
    ),
    "an executable key": (
        "/v/run",
        at("/v"),
        {"volumes": [{"name": "v", "configMap": {"name": "settings", "defaultMode": 0o555}}]},
        "ran",
    ),
    "a volume in a ConfigMap": (
        WRITE.format("/v/inner"),
        {"volumeMounts": [{"name": "v", "mountPath": "/v"}, {"name": "w", "mountPath": "/v/inner"}]},
        {"volumes": [*SETTINGS["volumes"], {"name": "w", "emptyDir": {}}]},
        "written",
    ),
    "a hostPath that is a file": (
        "stat -c %F /v",
        at("/v"),
        {"volumes": [{"name": "v", "hostPath": {"path": "/var/lib/file", "type": "FileOrCreate"}}]},
        "regular empty file",
    ),
    "a read-only root": (
        "; ".join(map(WRITE.format, ("/", "/tmp", "/etc", "$HOME", "/v", "/dev/shm"))),
        {**at("/v"), "securityContext": {"readOnlyRootFilesystem": True}},
        {"volumes": [SCRATCH]},
        "read-only " * 4 + "written written",
    ),
    "a new workingDir": ("pwd", {"workingDir": "/no-such/dir"}, {}, "/no-such/dir"),
    "no file of an earlier container": (
        "ls /tmp/earlier /earlier 2>/dev/null; echo gone",
        {},
        {"initContainers": [shell("touch /tmp/earlier /earlier", "i")]},
        "gone",
    ),
    "the pod's /dev/shm": (
        "ls /dev/shm; df -m --output=size /dev/shm | tail -1",
        {},
        {"initContainers": [shell("touch /dev/shm/a", "i")]},
        "a 64",
    ),
    # Files in /etc, and processes.
    "the host name": ("uname -n; echo $HOSTNAME; cat /etc/hostname", {}, {"hostname": "db"}, "db db db"),
    "the host name with hostNetwork": (
        "uname -n; echo $HOSTNAME; cat /etc/hostname",
        {},
        {"hostNetwork": True},
        "node-0 " * 3,
    ),
    "the hosts of the node": (
        "head -1 /etc/hosts",
        {},
        {"hostNetwork": True},
        "# Kubernetes-managed hosts file (host network).",
    ),
    "an alias": (
        "grep alias /etc/hosts",
        {},
        {"hostAliases": [{"ip": "10.1.1.1", "hostnames": ["alias"]}]},
        "10.1.1.1 alias",
    ),
    "the search domains": ("grep ^search /etc/resolv.conf | cut -d' ' -f2", {}, {}, "default.svc.cluster.local"),
    "process 1": ("echo $$$$ /proc/[0-9]*", {}, {}, "1 /proc/1"),
    "shared processes": (
        "test $$$$ != 1 && test -e /proc/1 && echo shared",
        {},
        {"shareProcessNamespace": True},
        "shared",
    ),
    # Users.
    "a user": (
        "id -u; id -g; id -un >/dev/null && echo named",
        {},
        {"securityContext": {"runAsUser": 4321}},
        "4321 0 named",
    ),
    "the container's user and the pod's group": (
        "id -u; id -g",
        {"securityContext": {"runAsUser": 7}},
        {"securityContext": {"runAsUser": 5, "runAsGroup": 6}},
        "7 6",
    ),
    "a key that only root may read": (READ_KEY, at("/key"), key(0o400, runAsUser=4321), "denied"),
    "that key for root": (READ_KEY + "; echo; stat -Lc %a /key/key", at("/key"), key(0o400, runAsUser=0), "open 400"),
    "that key with an fsGroup": (
        READ_KEY + "; echo; stat -Lc %a /key/key",
        at("/key"),
        key(0o400, runAsUser=4321, fsGroup=9),
        "open 440",
    ),
    "a key for the group 0": (READ_KEY, at("/key"), key(0o440, runAsUser=4321), "open"),
    "that key for another group": (READ_KEY, at("/key"), key(0o440, runAsUser=4321, runAsGroup=4321), "denied"),
}


@pytest.mark.parametrize(("script", "fields", "spec", "expected"), CASES.values(), ids=CASES)
def test_what_a_container_sees(kube: LocalCluster, script: str, fields: dict, spec: dict, expected: str):
    name = next(NAMES)
    kube.apply(pod(name, restartPolicy="Never", containers=[shell(script, **fields)], **spec))
    kube.wait(f"pod/{name}", lambda found: found["status"]["phase"] in ("Succeeded", "Failed"), timeout_s=WAIT_S)
    assert kube.logs(name).split() == expected.split()


def start(kube: LocalCluster, main: dict, **spec) -> str:
    name = next(NAMES)
    kube.apply(pod(name, metadata=KEPT, containers=[main], **{"restartPolicy": "Never", **spec}))
    return name


def wait_for_exit(kube: LocalCluster, name: str) -> dict:
    def find(found: dict) -> dict:
        return (found["status"].get("containerStatuses") or [{"state": {}}])[0]["state"].get("terminated")

    return find(kube.wait(f"pod/{name}", lambda found: bool(find(found)), timeout_s=WAIT_S))


IS_UP = {"readinessProbe": run("test", "-e", "/tmp/up", periodSeconds=1, timeoutSeconds=100)}
STOPS = {
    "a hook, once and before the signal": (
        UNTIL_TERM,
        run("sh", "-c", "echo hook >>/dev/termination-log"),
        30,
        0,
        "hook term",
    ),
    "a hook that signals process 1": (
        UNTIL_TERM.replace("TERM", "USR1"),
        run("sh", "-c", "kill -USR1 1; sleep 600"),
        600,
        0,
        "term",
    ),
    "a hook that fails": (UNTIL_TERM, run("no-such-program"), 30, 0, "term"),
    "a hook that uses up the grace period": (UNTIL_TERM, run("sleep", "600"), 1, 0, "term"),
    "a shell that swallows the signal": ("touch /tmp/up; sleep 600; echo done", None, 2, 137, ""),
}


@pytest.mark.parametrize(("script", "hook", "grace_s", "exit_code", "message"), STOPS.values(), ids=STOPS)
def test_how_a_container_stops(kube: LocalCluster, monkeypatch, script, hook, grace_s, exit_code, message):
    if exit_code == 0:  # a slow host needs more than two seconds for the handler of the signal
        for module in ("apiserver.nodes.pods.running_containers", "apiserver.testing.processes.supervision"):
            monkeypatch.setattr(f"{module}.MIN_GRACE_S", WAIT_S)
    lifecycle = {"lifecycle": {"preStop": hook}} if hook else {}
    name = start(kube, shell(script, **IS_UP, **lifecycle), terminationGracePeriodSeconds=grace_s)
    kube.wait(f"pod/{name}", "Ready", timeout_s=WAIT_S)
    kube.delete(f"pod/{name}", wait=False)
    ended = wait_for_exit(kube, name)
    assert (ended["exitCode"], ended.get("message", "").split()) == (exit_code, message.split())


ENDS = {
    "a missing program": (container(command=["no-such-program"]), 128, "StartError"),
    "a memory limit": (
        container(
            command=[sys.executable, "-S", "-c", "import time; data = b'x' * (64 << 20); time.sleep(600)"],
            resources={"limits": {"memory": "32Mi"}},
        ),
        137,
        "OOMKilled",
    ),
    "a postStart hook that fails": (shell("exec sleep 600", lifecycle={"postStart": run("false")}), 137, "Error"),
    "a liveness probe that fails": (
        shell("exec sleep 600", livenessProbe=run("false", periodSeconds=1, failureThreshold=1, timeoutSeconds=100)),
        137,
        "Error",
    ),
    "a liveness probe at a closed port": (
        shell("exec sleep 600", livenessProbe={"tcpSocket": {"port": 81}, "periodSeconds": 1, "failureThreshold": 1}),
        137,
        "Error",
    ),
    "a startup probe at a closed port": (
        shell("exec sleep 600", startupProbe={"tcpSocket": {"port": 81}, "periodSeconds": 1, "failureThreshold": 1}),
        137,
        "Error",
    ),
    "a postStart hook that the program waits for": (
        shell("until [ -e /tmp/go ]; do sleep 0.05; done; sleep 1", lifecycle={"postStart": run("touch", "/tmp/go")}),
        0,
        "Completed",
    ),
}


@pytest.mark.parametrize(("main", "exit_code", "reason"), ENDS.values(), ids=ENDS)
def test_how_a_container_ends(kube: LocalCluster, main: dict, exit_code: int, reason: str):
    ended = wait_for_exit(kube, start(kube, main, terminationGracePeriodSeconds=1))
    assert (ended["exitCode"], ended["reason"]) == (exit_code, reason)


def test_probes_hold_the_start_and_the_readiness(kube: LocalCluster):
    probes = {
        "startupProbe": run("test", "-e", "/tmp/$(FILE)", periodSeconds=1, failureThreshold=600, timeoutSeconds=100),
        "readinessProbe": run("test", "-e", "/tmp/ready", periodSeconds=1, timeoutSeconds=100),
        "livenessProbe": run("no-such-program", periodSeconds=1, failureThreshold=1),  # an error is no failure
    }
    name = start(kube, shell(UNTIL_TERM, **probes, **variables(FILE="started")))

    def wait_for(**wanted: bool) -> None:
        def has_status(found: dict) -> bool:
            [status] = found["status"].get("containerStatuses") or [{"state": {}}]
            return "running" in status["state"] and wanted.items() <= status.items()

        kube.wait(f"pod/{name}", has_status, timeout_s=WAIT_S)

    wait_for(started=False, ready=False)
    kube.exec(name, ["touch", "/tmp/started"]).check_returncode()
    wait_for(started=True, ready=False)
    kube.exec(name, ["touch", "/tmp/ready"]).check_returncode()
    wait_for(started=True, ready=True)
    kube.delete(f"pod/{name}", wait=False)
    assert wait_for_exit(kube, name)["exitCode"] == 0
