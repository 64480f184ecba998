"""What the containers of the rule `run` and of operators cost a test. The figures are wall times, because a test waits for them.

Most scenarios give the rule a command of the test's own, so that an earlier commit can run them too.
"""

from __future__ import annotations

import json
import subprocess

from benchmarks.case import ROOT, Case, Figures, Row, Side
from benchmarks.servers import python_with

OPERATOR = """
import json, os, ssl, urllib.request

account = "/var/run/secrets/kubernetes.io/serviceaccount"
context = ssl.create_default_context(cafile=f"{account}/ca.crt")
headers = {"Authorization": "Bearer " + open(f"{account}/token").read(), "Content-Type": "application/apply-patch+yaml"}
api = f"https://{os.environ['KUBERNETES_SERVICE_HOST']}/api/v1/namespaces/default"

def call(method, path, body=None):
    return urllib.request.urlopen(urllib.request.Request(api + path, body, headers, method=method), context=context)

for line in call("GET", "/configmaps?watch=true&labelSelector=site"):
    name = json.loads(line)["object"]["metadata"]["name"]
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}
    call("PATCH", f"/secrets/{name}?fieldManager=operator", json.dumps(secret).encode()).close()
"""
TEST = """
import inspect, json, pathlib, sys, tempfile, time
from apiserver import LocalCluster

operator, pods, is_quick = [sys.executable, "-I", "-S", "-c", sys.argv[1]], int(sys.argv[2]), sys.argv[2] == "1"
SITE = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "blog", "labels": {"site": "yes"}}}
INSTALLATION = [
    {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "operator"}},
    {
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "operator"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "name": "operator", "namespace": "default"}],
    },
]

def deployment(name, replicas, account="default", **fields):
    spec = {"serviceAccountName": account, "containers": [{"name": "manager", "image": "app:1", **fields}]}
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}

def wait_for_rollout(kube, replicas):
    def is_done(found):
        status = found["status"]
        counts = {status.get(field) for field in ("replicas", "updatedReplicas", "readyReplicas")}
        return counts == {replicas} and status.get("observedGeneration") == found["metadata"]["generation"]
    kube.wait("deployment/web", is_done, timeout_s=600)

def start_pods(kube):
    kube.pods().run(["sh", "-c", "echo up; exec sleep 600"])
    kube.apply(deployment("web", pods))
    wait_for_rollout(kube, pods)
    for pod in kube.list("pods"):  # a pod can be Ready a moment before its program runs
        while not kube.logs(pod["metadata"]["name"]):
            time.sleep(0.01)

def roll_out(kube):
    replicas, probe = min(pods, 3), {"exec": {"command": ["sh", "-c", "true"]}, "periodSeconds": 1}
    fields = {"startupProbe": probe, "livenessProbe": probe, "readinessProbe": probe}
    fields["lifecycle"] = {"preStop": {"exec": probe["exec"]}}
    kube.pods().run(["sleep", "600"])
    for version in "12":
        kube.apply(deployment("web", replicas, env=[{"name": "VERSION", "value": version}], **fields))
        wait_for_rollout(kube, replicas)

def create_site(kube):
    kube.apply(SITE)
    kube.wait("secret/blog", timeout_s=600)

def run_operator(kube):
    kube.apply([*INSTALLATION, deployment("operator", 1, "operator")])
    with kube.run_operator(operator):
        create_site(kube)

def explore(kube):
    kube.apply([*INSTALLATION, deployment("operator", 1, "operator")])
    kube.explore(create_site, operator=operator, check=False, jobs=2, faults=["429"] if is_quick else None)

figures = {}
for scenario in (run_operator, start_pods, roll_out, run_operator, explore):  # the first run loads the modules
    with LocalCluster() as kube:
        began_s = time.perf_counter()
        scenario(kube)
        figures[scenario.__name__] = (time.perf_counter() - began_s) * 1e3

def run_as_written(kube, directory, count):
    kube.pods(image="app:*").run(files={"/app": directory}, cwd="/app")
    probe = {"exec": {"command": ["test", "-f", f"/app/{count - 1}"]}, "periodSeconds": 1}
    kube.apply(deployment("web", min(pods, 3), command=["sleep", "600"], readinessProbe=probe))
    wait_for_rollout(kube, min(pods, 3))

if "image" in inspect.signature(LocalCluster.pods).parameters:  # the commit of `--before` may lack it
    for name, count in {"one_file": 1, "many_files": 5 if is_quick else 5000}.items():
        with tempfile.TemporaryDirectory() as directory, LocalCluster() as kube:
            for number in range(count):
                pathlib.Path(directory, str(number)).write_bytes(bytes(2000))
            began_s = time.perf_counter()
            run_as_written(kube, directory, count)
            figures[name] = (time.perf_counter() - began_s) * 1e3
print(json.dumps(figures))
"""


def measure(side: Side) -> Figures:
    command = [*python_with(side.packages or ROOT), "-c", TEST, OPERATOR, "1" if side.is_quick else "50"]
    figures: Figures = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    return figures


CASE = Case(
    "containers",
    "What do the containers of the rule `run` and of operators cost?",
    measure,
    None,
    rows=[
        Row("start_pods", "50 pods of the rule `run`, until their programs run", "ms"),
        Row("roll_out", "the start and a rollout of 3 pods with three exec probes and a hook", "ms"),
        Row("one_file", "3 pods as written, with one file in `files=`, until an exec probe finds it", "ms"),
        Row("many_files", "the same with 5,000 files", "ms"),
        Row("run_operator", "a test with `run_operator`", "ms"),
        Row("explore", "an exploration of that operator", "ms"),
    ],
)
