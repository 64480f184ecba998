"""The manifests, the command and the fixtures for tests that run pod_operator.py in the place of its pod."""

from __future__ import annotations

import base64
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from apiserver import LocalCluster
from apiserver.sandbox.host_pod import find_host_pod_obstacle
from kvcluster.support.security.pki import make_self_signed
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S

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
        - {name: node, csi: {driver: example.com}}
- {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: example.com}, spec: {volumeLifecycleModes: [Ephemeral]}}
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


@pytest.fixture
def namespaces() -> None:
    if obstacle := find_host_pod_obstacle():
        pytest.skip(f"the host forbids user namespaces: {obstacle}")


@pytest.fixture
def manager(tmp_path: Path) -> list[str]:
    """A command without arguments of its own."""
    path = tmp_path / "manager"
    path.write_text(f'#!/bin/sh\nexec "{sys.executable}" -S "{SCRIPT}" "$@"\n')
    path.chmod(0o755)
    return [str(path)]


@pytest.fixture
def free_port() -> int:
    return free_ports(1)[0]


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
