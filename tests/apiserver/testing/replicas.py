"""The command, the manifests and the steps for tests that run replica_operator.py."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from apiserver import LocalCluster
from apiserver.objects.meta import is_condition_true
from tests.helpers.builders import config_map, container
from tests.helpers.waiting import WAIT_S

SCRIPT = Path(__file__).with_name("replica_operator.py")
DEPLOYMENT = "deployment/operator"
RBAC = "rbac.authorization.k8s.io"


def command(*flags: str) -> list[str]:
    return [sys.executable, "-S", str(SCRIPT), *flags]


def build_containers(version: str) -> list[dict[str, Any]]:
    pod_name = {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}
    return [container("manager", env=[pod_name, {"name": "VERSION", "value": version}])]


def install(kube: LocalCluster, *, replicas: int = 1, strategy: str = "RollingUpdate", **pod_spec: Any) -> None:
    """Creates the operator's Deployment with the version "one", and its rights. Further keywords are fields of its pods."""
    labels = {"app": "operator"}
    pod_spec = {"serviceAccountName": "operator", "containers": build_containers("one"), **pod_spec}
    spec = {
        "replicas": replicas,
        "strategy": {"type": strategy},
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec},
    }
    binding = {
        "apiVersion": f"{RBAC}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "operator"},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "name": "operator", "namespace": "default"}],
    }
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "operator"}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "operator"}, "spec": spec}
    kube.apply([account, binding, deployment])


def upgrade(kube: LocalCluster, version: str = "two") -> None:
    kube.patch(DEPLOYMENT, {"spec": {"template": {"spec": {"containers": build_containers(version)}}}})


def create_site(kube: LocalCluster, name: str = "blog") -> dict[str, str]:
    """Returns the `pod` and the `version` of the process that has handled a new site."""
    kube.apply(config_map(name, metadata={"labels": {"site": "yes"}, "finalizers": ["example.com/site"]}))
    return dict(kube.wait(f"secret/{name}", timeout_s=WAIT_S)["metadata"]["annotations"])


def wait_for_sigterm(kube: LocalCluster) -> None:
    kube.wait("secret/stopping", timeout_s=WAIT_S)


def wait_for_deletion(kube: LocalCluster, pod: str | None) -> None:
    kube.wait(f"pod/{pod}", "deleted", timeout_s=WAIT_S)


def wait_for_readiness(kube: LocalCluster, pod: str | None, *, is_ready: bool) -> None:
    kube.wait(f"pod/{pod}", lambda found: is_condition_true(found, "Ready") == is_ready, timeout_s=WAIT_S)


def read_holder(kube: LocalCluster) -> str:
    return str(kube.get("lease/leader")["spec"].get("holderIdentity", ""))
