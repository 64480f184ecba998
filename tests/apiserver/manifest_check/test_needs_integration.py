"""`apiserver try` does not blame a manifest for what its own three nodes lack."""

import json
import subprocess
import sys

import pytest

APART = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
POOL = {"matchExpressions": [{"key": "pool", "operator": "In", "values": ["web"]}]}
NEEDS = {
    "pool": ({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [POOL]}}}}, {}, "labels pool=web"),
    "arm": ({"nodeSelector": {"kubernetes.io/arch": "arm64"}}, {}, "labels kubernetes.io/arch=arm64"),
    "volcano": ({"schedulerName": "volcano"}, {}, "the scheduler volcano"),
    "large": ({}, {"resources": {"requests": {"cpu": "16"}}}, "more cpu"),
    "gpu": ({}, {"resources": {"limits": {"nvidia.com/gpu": "1"}}}, "more nvidia.com/gpu"),
    "web": ({"affinity": {"podAntiAffinity": {REQUIRED: [APART]}}}, {}, "more nodes"),
}


def workload(name, pod, container, kind="Deployment"):
    spec = {"containers": [{"name": "main", "image": "app:1", **container}], **pod}
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    replicas = {"replicas": 5} if name == "web" else {}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec | replicas}


def check(*objects):
    command = [sys.executable, "-m", "apiserver", "try", "-"]
    result = subprocess.run(command, input="\n".join(map(json.dumps, objects)), capture_output=True, text=True)
    return result.returncode, " ".join(result.stdout.split())


def test_a_need_is_a_warning_that_names_it():
    agent = workload("agent", *NEEDS["large"][:2], kind="DaemonSet")
    code, output = check(agent, *(workload(name, pod, container) for name, (pod, container, _) in NEEDS.items()))
    assert code == 0, output
    assert [need for *_, need in NEEDS.values() if need not in output] == []


def test_the_other_mistakes_of_such_a_workload_are_found():
    secret = {"envFrom": [{"secretRef": {"name": "absent"}}]}
    code, output = check(*(workload(name, pod, container | secret) for name, (pod, container, _) in NEEDS.items()))
    assert code == 1
    assert [name for name in NEEDS if f"not ready: deployment/{name} " not in output] == []
    assert output.count('secret "absent" not found') >= len(NEEDS)


@pytest.mark.parametrize("need", ["large", "gpu"])
def test_the_other_mistakes_of_such_a_daemon_set_are_found(need):
    container = NEEDS[need][1] | {"envFrom": [{"secretRef": {"name": "absent"}}]}
    code, output = check(workload("agent", {}, container, kind="DaemonSet"))
    assert code == 1
    assert 'secret "absent" not found' in output and NEEDS[need][2] in output


def test_daemon_sets_with_different_needs_pass():
    containers = {name: {"resources": {"limits": {f"example.com/{name}": "1"}}} for name in ("a", "b")}
    code, output = check(*(workload(name, {}, container, kind="DaemonSet") for name, container in containers.items()))
    assert code == 0 and "more example.com/a" in output and "more example.com/b" in output, output


def test_daemon_sets_with_the_same_host_port_stay_a_problem():
    container = {"ports": [{"containerPort": 80, "hostPort": 80}]}
    code, output = check(*(workload(name, {}, container, kind="DaemonSet") for name in "ab"))
    assert code == 1 and "free ports" in output and "more nodes" not in output, output


def require_nodes(*expressions):
    term = {"matchExpressions": [dict(zip(("key", "operator", "values"), each, strict=True)) for each in expressions]}
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
@pytest.mark.parametrize(("zones", "expected_code"), [("abcde", 0), ("abcd", 1)])
def test_each_replica_gets_one_of_the_allowed_zones(kind, zones, expected_code):
    zone = "topology.kubernetes.io/zone"
    affinity = require_nodes((zone, "In", [*zones])) | {"podAntiAffinity": {REQUIRED: [APART | {"topologyKey": zone}]}}
    code, output = check(workload("web", {"affinity": affinity}, {}, kind))
    assert code == expected_code, output


def test_an_added_node_meets_all_requirements_for_a_label():
    affinity = require_nodes(("pool", "NotIn", ["a"]), ("pool", "In", ["a", "b", "c"]), ("pool", "In", ["a", "d", "c"]))
    code, output = check(workload("picky", {"affinity": affinity}, {}))
    assert code == 0 and "labels pool=c" in output, output


def test_a_pod_that_fits_on_no_node_stays_a_problem():
    pod = NEEDS["pool"][0] | {"nodeSelector": {"pool": "batch"}}
    assert check(workload("torn", pod, {}))[0] == 1


@pytest.mark.parametrize("then", ["exit 1", "{ echo locked; exit 1; }", "echo locked && exit 2"])
def test_a_command_before_an_exit_is_a_condition(then):
    container = {"name": "main", "image": "app:1", "command": ["sh", "-c", f"ls /data/lock && {then}; ./migrate"]}
    spec = {"backoffLimit": 0, "template": {"spec": {"restartPolicy": "Never", "containers": [container]}}}
    assert check({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "task"}, "spec": spec})[0] == 0
