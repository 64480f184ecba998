"""The command and the manifests of mirror_operator.py."""

from __future__ import annotations

import sys
from pathlib import Path

MIRROR_OPERATOR = Path(__file__).with_name("mirror_operator.py")
BLOG = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "blog", "labels": {"mirror": "yes"}}}
WITH_KUBECONFIG = {"KUBECONFIG": "{kubeconfig}"}
"""The `env` that mirror_operator.py needs in the place of a pod, because it can only read a kubeconfig."""
RBAC = "rbac.authorization.k8s.io"


def mirror(*flags: str) -> list[str]:
    return [sys.executable, "-S", str(MIRROR_OPERATOR), *flags]


def deployment(name: str, account: str = "default") -> dict:
    pod = {"serviceAccountName": account, "containers": [{"name": "manager", "image": "example.com/mirror"}]}
    labels = {"app": name}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "ops"}, "spec": spec}


def installation(secret_verbs: tuple[str, ...] = ("get", "create")) -> list[dict]:
    """Returns the operator's objects in the namespace `ops`. It may not create Events."""
    rules = [
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list", "watch"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": list(secret_verbs)},
    ]
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ops"}},
        deployment("mirror", "mirror"),
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "mirror", "namespace": "ops"}},
        {"apiVersion": f"{RBAC}/v1", "kind": "ClusterRole", "metadata": {"name": "mirror"}, "rules": rules},
        {
            "apiVersion": f"{RBAC}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": "mirror"},
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": "mirror"},
            "subjects": [{"kind": "ServiceAccount", "name": "mirror", "namespace": "ops"}],
        },
    ]
