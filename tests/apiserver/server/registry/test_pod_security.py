"""Warnings about templates and running pods that violate a Pod Security Standard."""

from __future__ import annotations

from tests.apiserver.server.registry.conftest import MERGE

LABEL = "pod-security.kubernetes.io/"
TEMPLATE = {
    "metadata": {"labels": {"app": "a"}},
    "spec": {"containers": [{"name": "c", "image": "i"}], "hostPID": True},
}


async def test_violations_of_templates_and_running_pods_cause_warnings(api):
    await api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "team", "labels": {f"{LABEL}warn": "baseline"}}})
    spec = {"selector": {"matchLabels": {"app": "a"}}, "template": TEMPLATE}
    await api.ok("POST", "/apis/apps/v1/namespaces/team/deployments", {"metadata": {"name": "d"}, "spec": spec})
    assert api.headers["warning"] == (
        '299 - "would violate PodSecurity \\"baseline:latest\\": host namespaces (hostPID=true)"'
    )
    await api.ok("POST", "/api/v1/namespaces/team/serviceaccounts", {"metadata": {"name": "default"}})
    await api.ok("POST", "/api/v1/namespaces/team/pods", {"metadata": {"name": "p"}, "spec": TEMPLATE["spec"]})
    enforce = {"metadata": {"labels": {f"{LABEL}enforce": "baseline"}}}
    await api.ok("PATCH", "/api/v1/namespaces/team", enforce, type=MERGE)
    assert 'existing pods in namespace \\"team\\" violate the new PodSecurity' in api.headers["warning"]
    assert "p: host namespaces" in api.headers["warning"]
