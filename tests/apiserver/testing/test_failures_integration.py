"""Healthy clients with minimal rights fail many requests. A test that fails for another reason must blame none of them."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.testing.fixtures.clusters import _describe
from kvcluster.harness.failures import Failure
from tests.apiserver.testing.test_failures import crd, custom
from tests.helpers.builders import config_map, deployment

HANDLERS = """
import kopf

@kopf.on.create("sites")
def create(patch, **_):
    patch.status["phase"] = "Ready"

@kopf.on.delete("sites")
def delete(**_):
    pass
"""
RULES = [
    {"apiGroups": ["example.com"], "resources": ["sites", "sites/status"], "verbs": ["get", "list", "watch", "patch"]},
    {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "create", "patch"]},
]


def build_installation() -> list[Object]:
    rbac = "rbac.authorization.k8s.io"
    manager = deployment("manager")
    manager["spec"]["template"]["spec"]["serviceAccountName"] = "manager"
    return [
        crd("Site", subresources={"status": {}}),
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "manager"}},
        {"apiVersion": f"{rbac}/v1", "kind": "ClusterRole", "metadata": {"name": "manager"}, "rules": RULES},
        {
            "apiVersion": f"{rbac}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": "manager"},
            "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "manager"},
            "subjects": [{"kind": "ServiceAccount", "name": "manager", "namespace": "default"}],
        },
        manager,
    ]


def test_kopf_and_kubectl_with_minimal_rights_are_not_blamed(tmp_path):
    (tmp_path / "handlers.py").write_text(HANDLERS)
    kopf = [sys.executable, "-m", "kopf", "run", "--standalone", "--all-namespaces", str(tmp_path / "handlers.py")]
    with (
        LocalCluster(time="auto", tls=True, authorization="RBAC", install=build_installation()) as kube,
        kube.run_operator(kopf),
    ):
        for name in ("blog", "shop"):
            kube.apply(custom(name=name))
            kube.wait(f"site/{name}", "Ready")
        kube.delete("site/shop")
        with kube.env(service_account="default/manager"):
            for color in ("red", "blue"):
                manifest = json.dumps(config_map("settings") | {"data": {"color": color}})
                subprocess.run(["kubectl", "apply", "-f", "-"], input=manifest, text=True, check=True, timeout=60)
        assert {403, 404} <= {request.status for request in kube.requests}

        for reference, until in (("site/blog", "deleted"), ("configmap/other", "exists")):
            with pytest.raises(TimeoutError) as raised:
                kube.wait(reference, until, timeout_s=0.001)
            assert "\n" not in str(raised.value)
        assert "Likely causes" not in _describe(kube, Failure(AssertionError()))
