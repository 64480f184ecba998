"""The operator's process in the place of its pod: its files, its configuration, its ports and its webhooks."""

from __future__ import annotations

import base64
import http.server
import os
import socket
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
import yaml

from apiserver import ExplorationError, LocalCluster
from apiserver.explore.running import runs
from apiserver.explore.running.pod import operator_pod, services
from apiserver.explore.running.pod.container import find_arguments
from apiserver.sandbox.host_pod import find_host_pod_obstacle
from kvcluster.support.security.pki import make_self_signed
from tests.apiserver.explore.installations import BLOG, mirror
from tests.waiting import WAIT_S

pytestmark = pytest.mark.process

SCRIPT = Path(__file__).with_name("pod_operator.py")
PAIR = make_self_signed(["hook.system.svc"])
CERTIFICATE = {"stringData": {"tls.crt": PAIR.certificate.decode(), "tls.key": PAIR.key.decode()}}
MANIFESTS = """
- {apiVersion: v1, kind: Namespace, metadata: {name: system}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: operator, namespace: system}}
- {apiVersion: v1, kind: Secret, metadata: {name: certificate, namespace: system}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: system}, data: {config: first, word: hello}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: operator, namespace: default}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
  subjects: [{kind: ServiceAccount, name: operator, namespace: system}]
- apiVersion: v1
  kind: Service
  metadata: {name: hook, namespace: system}
  spec: {selector: {app: operator}, ports: [{port: 443, targetPort: webhook}]}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: operator, namespace: system}
  spec:
    selector: {matchLabels: {app: operator}}
    template:
      metadata: {labels: {app: operator}}
      spec:
        serviceAccountName: operator
        containers:
        - name: manager
          image: operator
          command: [/manager]
          args: [--leader-elect, --config=/etc/no-such-operator/config, --port=PORT]
          ports: [{name: webhook, containerPort: PORT}]
          env:
          - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          - {name: GREETING, valueFrom: {configMapKeyRef: {name: settings, key: word}}}
          volumeMounts:
          - {name: certificate, mountPath: /tmp/k8s-webhook-server/serving-certs}
          - {name: settings, mountPath: /etc/no-such-operator}
          - {name: settings, mountPath: /no-such-operator.yaml, subPath: config}
          - {name: scratch, mountPath: /tmp}
          - {name: node, mountPath: /var/lib/no-such-operator}
        volumes:
        - {name: certificate, secret: {secretName: certificate}}
        - {name: settings, configMap: {name: settings}}
        - {name: scratch, emptyDir: {}}
        - {name: node, hostPath: {path: /}}
"""
WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: hook}
webhooks:
- name: hook.example.com
  clientConfig: {service: {namespace: system, name: hook}}
  rules: [{apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE]}]
  objectSelector: {matchLabels: {site: "yes"}}
  admissionReviewVersions: [v1]
  sideEffects: None
"""
CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Site, plural: sites}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig: {service: {namespace: system, name: hook}, caBundle: BUNDLE}
  versions:
  - name: v1
    served: true
    storage: true
    schema: &any {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
  - {name: v2, served: true, storage: false, schema: *any}
"""


@pytest.fixture
def namespaces() -> None:
    if obstacle := find_host_pod_obstacle():
        pytest.skip(f"there are no user namespaces: {obstacle}")


@pytest.fixture
def manager(tmp_path: Path) -> list[str]:
    """A command without arguments of its own."""
    path = tmp_path / "manager"
    path.write_text(f'#!/bin/sh\nexec "{sys.executable}" -S "{SCRIPT}" "$@"\n')
    path.chmod(0o755)
    return [str(path)]


@pytest.fixture
def free_port() -> int:
    with socket.create_server(("", 0)) as listener:
        return int(listener.getsockname()[1])


def install(kube: LocalCluster, port: int = 9443, *, has_certificate: bool = True, has_webhook: bool = True) -> None:
    kube.apply(yaml.safe_load(MANIFESTS.replace("PORT", str(port))))
    if has_certificate:
        kube.patch("secret/certificate", CERTIFICATE, namespace="system")
    if has_webhook:
        configuration = yaml.safe_load(WEBHOOK)
        configuration["webhooks"][0]["clientConfig"]["caBundle"] = base64.b64encode(PAIR.certificate).decode()
        kube.apply(configuration)


def create_site(kube: LocalCluster, name: str = "blog") -> dict[str, Any]:
    """Returns what the webhook has seen in its pod."""
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"site": "yes"}}})
    kube.wait(f"secret/{name}", timeout_s=WAIT_S)
    return dict(kube.get(f"configmap/{name}")["metadata"]["annotations"])


def test_the_process_has_what_its_deployment_says_also_after_a_restart(
    kube: LocalCluster, namespaces: None, manager: list[str]
):
    install(kube)
    with kube.run_operator(manager) as operator:
        seen = {"config": "first", "elects": "True", "greeting": "hello", "has-pod-name": "True", "namespace": "system"}
        assert create_site(kube) == seen
        kube.patch("configmap/settings", {"data": {"config": "second", "word": "bye"}}, namespace="system")
        operator.wait_idle()
        assert create_site(kube, "wiki") == {**seen, "config": "second"}
        operator.restart()
        assert create_site(kube, "shop") == {**seen, "config": "second", "greeting": "bye"}


def test_mount_points_exist_only_in_the_pod_and_other_files_are_the_hosts(
    kube: LocalCluster, namespaces: None, manager: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    install(kube, has_webhook=False)
    monkeypatch.chdir(tmp_path)
    own = f"/tmp/no-such-operator-{os.getpid()}"
    script = f"""
        cat /no-such-operator.yaml >result
        ls -A /var/lib/no-such-operator >>result
        touch /etc/no-such-operator/new || echo ", read-only" >>result
        touch {own} && exec ./manager"""
    with kube.run_operator(["sh", "-c", script]):
        assert (tmp_path / "result").read_text() == "first, read-only\n"
        for path in (own, "/no-such-operator.yaml", "/etc/no-such-operator", "/var/lib/no-such-operator"):
            assert not os.path.lexists(path)


def test_an_operator_cannot_delete_the_hosts_temporary_files(
    kube: LocalCluster, namespaces: None, manager: list[str], tmp_path: Path
):
    install(kube, has_webhook=False)
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        (other := Path(directory, "other")).write_text("kept\n")
        script = f"""
            ls -A "$TMPDIR" >{tmp_path}/result
            cd /tmp; rm {other.parent.name}/other; cat {other.parent.name}/other >>{tmp_path}/result
            rm -r {other.parent.name}  # in a crowded /tmp, this removes a symlink of the pod
            exec {manager[0]}"""
        with kube.run_operator(["sh", "-c", script]):
            assert (tmp_path / "result").read_text() == "k8s-webhook-server\nkept\n"
        assert other.read_text() == "kept\n"


def test_a_certificate_that_the_operator_writes_does_not_replace_the_developers(
    kube: LocalCluster, namespaces: None, manager: list[str], monkeypatch: pytest.MonkeyPatch
):
    install(kube, has_webhook=False)
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:  # in place of the developer's k8s-webhook-server
        monkeypatch.setattr(operator_pod, "DEFAULT_CERT_DIR", f"{os.path.basename(directory)}/serving-certs")
        (key := Path(directory, "tls.key")).write_text("the developer's")
        with kube.run_operator(["sh", "-c", f"echo new >{key} && exec {manager[0]}"]):
            assert key.read_text() == "the developer's"


def test_the_start_waits_for_a_certificate_that_arrives_later(kube: LocalCluster, namespaces: None, manager: list[str]):
    install(kube, has_certificate=False)

    def issue() -> None:
        kube.requests.wait(verb="watch", resource="configmaps", namespace="default", timeout_s=WAIT_S)
        kube.patch("secret/certificate", CERTIFICATE, namespace="system")

    threading.Thread(target=issue).start()
    with kube.run_operator(manager):
        assert create_site(kube)


def test_a_conversion_webhook_is_called(kube: LocalCluster, namespaces: None, manager: list[str]):
    install(kube, has_webhook=False)
    kube.apply(yaml.safe_load(CRD.replace("BUNDLE", base64.b64encode(PAIR.certificate).decode())))
    with kube.run_operator(manager):
        [site] = kube.apply({"apiVersion": "example.com/v2", "kind": "Site", "metadata": {"name": "blog"}})
    assert site["isConverted"]


@pytest.fixture
def host_server() -> Iterator[str]:
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_local_url_in_a_variable_leads_to_the_host(
    kube: LocalCluster, namespaces: None, manager: list[str], host_server: str
):
    install(kube, has_webhook=False)
    fetch = "import os, urllib.request; urllib.request.urlopen(os.environ['DATABASE'])"
    command = ["sh", "-c", f'"{sys.executable}" -S -c "{fetch}"; exec {manager[0]}']
    with kube.run_operator(command, env={"DATABASE": host_server}) as operator:
        assert "HTTP Error 501" in operator.logs()


def test_runs_stay_parallel_and_a_webhook_responds_while_its_operator_is_down(
    kube: LocalCluster, namespaces: None, manager: list[str]
):
    install(kube)
    exploration = kube.explore(create_site, operator=manager, faults=["down", "kill"], jobs=3)
    assert {run.fault.kind: run.verdict for run in exploration.runs} == {"down": "passed", "kill": "passed"}
    [down] = [run for run in exploration.runs if run.fault.kind == "down"]
    assert [line for line in down.log if line in ("started", "called")] == ["started", "called", "started"]
    [create] = [request for request in down.requests if request.verb == "create"]
    assert create.process != down.requests[0].process
    assert not any("turns" in note for note in exploration.notes)
    assert "In the operator's pod, volume node is empty." in exploration.notes


def test_a_webhook_that_never_responds_is_named(
    kube: LocalCluster, namespaces: None, manager: list[str], monkeypatch: pytest.MonkeyPatch
):
    install(kube, has_certificate=False)
    monkeypatch.setattr(runs, "START_S", 1.0)
    with pytest.raises(
        ExplorationError, match=r"^webhook hook.example.com does not respond behind service system/hook"
    ):
        kube.explore(create_site, operator=manager, jobs=1)


def test_the_operator_can_listen_at_a_local_url(
    kube: LocalCluster, namespaces: None, manager: list[str], free_port: int
):
    install(kube, free_port)
    with kube.run_operator(manager, env={"LISTEN": f"http://localhost:{free_port}"}):
        assert create_site(kube)


def test_a_volume_that_would_hide_the_working_directory_is_named(
    kube: LocalCluster, namespaces: None, manager: list[str], caplog: pytest.LogCaptureFixture
):
    kube.apply(yaml.safe_load(MANIFESTS.replace("PORT", "9443").replace("/var/lib/no-such-operator", os.getcwd())))
    with kube.run_operator(manager):
        assert f"volume node is not mounted at {os.getcwd()}" in caplog.text


@pytest.mark.parametrize("reference", ["serviceaccount/operator", "deployment/operator"])
def test_a_pod_without_a_token_does_not_start(kube: LocalCluster, manager: list[str], reference: str):
    install(kube, has_webhook=False)
    setting = {"automountServiceAccountToken": False}
    patch = {"spec": {"template": {"spec": setting}}} if reference.startswith("deployment") else setting
    kube.patch(reference, patch, namespace="system")
    with pytest.raises(ValueError, match="has no token: automountServiceAccountToken is false"):
        kube.run_operator(manager).start()


def test_a_missing_secret_is_named(kube: LocalCluster, manager: list[str]):
    install(kube, has_webhook=False)
    kube.delete("secret/certificate", namespace="system")
    with pytest.raises(ExplorationError, match=r'pod cannot start: .* secret "certificate" not found'):
        kube.explore(create_site, operator=manager, jobs=1)


def test_without_user_namespaces_flags_lead_to_the_volumes(
    kube: LocalCluster,
    manager: list[str],
    free_port: int,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
):
    monkeypatch.setattr(operator_pod, "find_host_pod_obstacle", lambda: "Operation not permitted")
    install(kube, free_port)
    with kube.run_operator(manager):
        seen = {"config": "first", "elects": "False", "greeting": "hello", "has-pod-name": "False", "namespace": ""}
        assert create_site(kube) == seen
    assert "The operator runs without user namespaces (Operation not permitted), so it shares" in caplog.text


def test_without_a_deployment_webhooks_get_the_defaults_of_controller_runtime(
    kube: LocalCluster, manager: list[str], free_port: int, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(services, "DEFAULT_PORT", free_port)  # other tests may run on this host
    kube.apply(yaml.safe_load(WEBHOOK))
    exploration = kube.explore(create_site, operator=[*manager, f"--port={free_port}"], faults=["down"])
    assert [run.verdict for run in exploration.runs] == ["passed"]
    assert "Without a Deployment, the operator has no ServiceAccount" in exploration.notes[-2]
    assert exploration.notes[-1].endswith("so the runs took turns.")


@pytest.mark.parametrize("is_routed", [True, False])
def test_without_a_deployment_a_webhook_must_respond_unless_the_scenario_routes_it(
    kube: LocalCluster, free_port: int, monkeypatch: pytest.MonkeyPatch, is_routed: bool
):
    monkeypatch.setattr(services, "DEFAULT_PORT", free_port)
    monkeypatch.setattr(runs, "ASSUMED_WEBHOOKS_S", 0.0)
    kube.apply(yaml.safe_load(WEBHOOK))

    def scenario(kube: LocalCluster) -> None:
        if is_routed:
            kube.service("system/hook", "https://127.0.0.1:1")
        kube.apply(BLOG)
        kube.wait("secret/blog-b")

    with nullcontext() if is_routed else pytest.raises(ExplorationError, match="^webhook hook.example.com does not"):
        assert [run.verdict for run in kube.explore(scenario, operator=mirror(), faults=["down"]).runs] == ["passed"]


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        ({"args": ["--name=$(NAME)"]}, ["--name=blog"]),
        ({"command": ["/operator", "start"], "args": ["-v"]}, ["start", "-v"]),
        ({"command": ["tini", "--", "/usr/bin/manager", "run"]}, ["run"]),
        ({"command": ["python3", "-m", "operator"], "args": ["--leader-elect"]}, ["--leader-elect"]),
        ({"command": ["sh", "-c"], "args": ["exec /operator"]}, []),
    ],
)
def test_the_arguments_are_what_follows_the_command_of_the_image(container: dict[str, Any], expected: list[str]):
    assert find_arguments(container, "./bin/manager", {"NAME": "blog"}) == expected
