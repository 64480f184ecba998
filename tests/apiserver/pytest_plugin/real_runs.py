"""Runs pytest on a "real" cluster that has other users. A fake cluster with TLS and RBAC plays it."""

from __future__ import annotations

from pathlib import Path

from apiserver import LocalCluster
from tests.apiserver.pytest_plugin.runs import run_pytest

BUILDERS = """
def build(kind, name, api_version="v1", **metadata):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **metadata}}

def role(name):
    return build("ClusterRole", name, "rbac.authorization.k8s.io/v1")

CRD = build("CustomResourceDefinition", "sites.example.com", "apiextensions.k8s.io/v1") | {"spec": {
    "group": "example.com", "scope": "Namespaced", "names": {"kind": "Site", "plural": "sites"},
    "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}],
}}
"""
THEIRS = """
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: theirs}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: theirs}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: theirs}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: default}, data: {owner: them}}
"""


def run_on(cluster: LocalCluster, directory: Path, suite: str, *options: str) -> str:
    kubeconfig = f"--kvcluster-kubeconfig={cluster.kubeconfig_path}"
    # For its other styles of tracebacks, pytest parses the file of each frame.
    return run_pytest(directory, BUILDERS + suite, kubeconfig, "-rs", "--tb=native", *options)


def list_objects(cluster: LocalCluster) -> dict[str, str]:
    """Returns the names of the objects that these tests create and must not delete, by UID."""
    resources = ("namespaces", "clusterroles", "configmaps", "crds", "serviceaccounts", "pods")
    return {obj["metadata"]["uid"]: obj["metadata"]["name"] for name in resources for obj in cluster.list(name)}
