"""Why an object is not ready: `kube.wait`, `apiserver why` and `apiserver try` give the same reason."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from apiserver import LocalCluster
from apiserver.cli.app import app
from apiserver.diagnosis.progress import ReadinessExplainer
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.local_backend import LocalBackend
from apiserver.testing.local_backend.commands import MANUAL_TIME_HINT
from tests.helpers.waiting import WAIT_S

RULES = """
apiVersion: v1
kind: Namespace
metadata: {name: small}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: team, namespace: small}
spec: {hard: {pods: "0"}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.com
  clientConfig: {service: {namespace: default, name: guard}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  objectSelector: {matchLabels: {app: guarded}}
  admissionReviewVersions: [v1]
  sideEffects: None
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shopp}, ports: [{port: 80}]}
"""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=2, time="manual") as cluster:
        yield cluster


def deployment_yaml(
    name: str, container: str = "", pod: str = "", *, image: str = "web:1", namespace: str = "default"
) -> str:
    """Builds a manifest. `container` and `pod` are further fields, each with a leading comma."""
    return f"""---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec: {{containers: [{{name: main, image: "{image}"{container}}}]{pod}}}
"""


BROKEN = "".join((
    RULES,
    deployment_yaml("misspelled", image="web:no-such-version"),
    deployment_yaml("large", ", resources: {requests: {memory: 1Ti}}"),
    deployment_yaml("picky", pod=", nodeSelector: {disk: ssd}"),
    deployment_yaml("data", pod=", volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"),
    deployment_yaml("crash", ", command: [sh, -c, exit 3]"),
    deployment_yaml("guarded"),
    deployment_yaml("extra", namespace="small"),
    deployment_yaml("configured", ", envFrom: [{configMapRef: {name: site}}]"),
    deployment_yaml("probed", ", readinessProbe: {httpGet: {port: web}}"),
))  # fmt: skip
REASONS = {
    "deployment/misspelled": "ImagePullBackOff: .*web:no-such-version: not found",
    "deployment/large": r"0/\d nodes are available: \d Insufficient memory\.$",
    "deployment/picky": r"\d node\(s\) didn't match Pod's node affinity/selector\.$",
    "deployment/data": r'persistentvolumeclaim "data" not found\.$',
    "deployment/crash": "CrashLoopBackOff: .*; exit code 3$",
    "deployment/guarded": 'failed calling webhook "guard.example.com": .*service "guard" not found',
    "deployment/extra -n small": "exceeded quota: team, requested: pods=1",
    "deployment/configured": 'configmap "site" not found',
    "deployment/probed": 'Readiness probe errored .*parsing "web": invalid syntax',
    "service/shop": "it selects no pod: no pod has the labels app=shopp",
}


def read_dashboard(kube: LocalCluster) -> dict[str, str]:
    """Returns the unready objects from the dashboard's event stream."""
    url = thread_of(kube).run(LocalBackend.dashboard, backend_of(kube))
    with urlopen(f"{url}events", timeout=WAIT_S) as lines:
        problems = next(filter(None, (json.loads(line).get("problems") for line in lines)))
    rows = [row for row in problems["rows"] if row["level"] == "problem"]
    return dict(each["text"].split(": ", 1) for row in rows for each in row["objects"])


@pytest.mark.integration
def test_ten_common_mistakes_have_the_same_reason_everywhere(kube: LocalCluster, tmp_path: Path):
    kube.apply(BROKEN)
    kube.advance(minutes=2)
    shown = CliRunner().invoke(app, ["why", "--kubeconfig", str(kube.kubeconfig_path)])
    (tmp_path / "all.yaml").write_text(BROKEN)
    try_output = CliRunner().invoke(app, ["try", str(tmp_path / "all.yaml")])
    assert (shown.exit_code, try_output.exit_code) == (1, 1)
    lines = dict(line.split(": ", 1) for line in shown.stdout.splitlines())
    assert lines.pop("warning").startswith("validatingwebhookconfiguration/guard: dangling reference in service")
    findings = dict(re.findall(r"^not ready: (.*) \(.*\)\n    (.*)$", try_output.stdout, re.M))
    # `try` does not know the nodes of the user's cluster, so it only warns about these two.
    needs = {"deployment/large": "nodes with more memory", "deployment/picky": "a node with the labels disk=ssd"}
    assert dict(re.findall(r"^warning: (.*) \(.*\)\n    it needs (.*)$", try_output.stdout, re.M)) == needs
    assert lines.keys() == REASONS.keys() and findings.keys() == REASONS.keys() - needs.keys()
    assert lines == read_dashboard(kube)
    for name, reason in REASONS.items():
        assert re.search(reason, lines[name])
        assert name in needs or re.search(reason, findings[name])
        reference, _, namespace = name.partition(" -n ")
        with pytest.raises(TimeoutError) as raised:
            kube.wait(reference, "Available", namespace=namespace or "default", timeout_s=0)
        assert re.search(reason, str(raised.value).removesuffix(f"; {MANUAL_TIME_HINT}"))


@pytest.mark.integration
def test_a_ready_object_has_no_reason(kube: LocalCluster):
    kube.apply(deployment_yaml("web"))
    kube.advance(minutes=1)
    assert kube.why() == kube.why("deployment/web") == ""


@pytest.mark.integration
def test_the_reason_can_be_a_node_or_a_pvc(kube: LocalCluster):
    claim = "spec: {accessModes: [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 1Gi}}}"
    kube.apply(f"apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: data}}\n{claim}\n")
    kube.apply(deployment_yaml("db", pod=", volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"))
    kube.apply(deployment_yaml("web"))
    kube.advance(minutes=1)
    assert kube.why() == (
        "deployment/db: 0 of 1 pods are ready: 0/2 nodes are available: pod has unbound immediate PersistentVolumeClaims. "
        'persistentvolumeclaim/data is Pending: storageclass.storage.k8s.io "fast" not found'
    )
    (pod,) = [pod for pod in kube.list("pods") if pod["metadata"]["labels"]["app"] == "web"]
    node = pod["spec"]["nodeName"]
    kube.node(node).fail()
    kube.advance(minutes=1)
    assert kube.why("deployment/web").startswith(f"0 of 1 pods are ready: node/{node} is NotReady: Kubelet stopped")


@pytest.mark.integration
def test_a_rollout_that_is_stuck_is_not_ready(kube: LocalCluster):
    kube.apply(deployment_yaml("web"))
    kube.advance(minutes=1)
    kube.apply(deployment_yaml("web", image="web:404"))
    kube.advance(minutes=1)
    assert kube.why("deployment/web").startswith("its rollout is not finished: ImagePullBackOff")


def test_a_container_that_its_liveness_probe_kills_is_explained_by_the_probe():
    """Simulated nodes run no liveness probes, so the pod is as a kubelet reports it."""
    waiting = {"reason": "CrashLoopBackOff", "message": "back-off 10s"}
    container = {"name": "c", "state": {"waiting": waiting}, "lastState": {"terminated": {"exitCode": 137}}}
    metadata = {"name": "web", "namespace": "default", "uid": "1"}
    pod = {"metadata": metadata, "spec": {"nodeName": "node-0"}, "status": {"containerStatuses": [container]}}
    of_pod = {"metadata": {}, "type": "Warning", "involvedObject": {"uid": "1"}}
    probe = "Liveness probe failed: HTTP probe failed with statuscode: 500"
    events = [
        {**of_pod, "reason": "BackOff", "message": "Back-off restarting", "lastTimestamp": "2026-01-01T00:00:09Z"},
        {**of_pod, "reason": "Unhealthy", "message": probe, "lastTimestamp": "2026-01-01T00:00:05Z"},
    ]
    (found,) = ReadinessExplainer({"Pod": [pod], "Event": events}).find_unready()
    assert str(found) == f"pod/web: CrashLoopBackOff: back-off 10s; exit code 137; {probe}"
