"""The records of the commands and queries of `kube`, and of its request log. They are no faults, so they have no cases.

random_calls.py uses them in this order, in which every call succeeds.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from apiserver import LocalCluster, Requests
from tests.apiserver.testing.installations import WITH_KUBECONFIG, installation, mirror
from tests.evidence.method_records import Records, no_fault
from tests.helpers.builders import config_map, deployment, pod

WEBHOOK = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "guard"},
    "webhooks": [
        {
            "name": "guard.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "default", "name": "guard"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["secrets"]}],
        }
    ],
}


def build_crd(group: str = "example.com", version: str = "v1") -> dict[str, object]:
    served = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": group, "scope": "Namespaced", "names": {"plural": "sites", "kind": "Site"}, "versions": [served]}
    metadata = {"name": f"sites.{group}"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": metadata,
        "spec": spec,
    }


def _replace_crd(kube: LocalCluster) -> None:
    kube.delete("crd/sites.example.com")
    kube.apply(build_crd(version="v2"))
    kube.list("sites")


def _use_client(kube: LocalCluster) -> None:
    async def create() -> None:
        async with kube.client() as client:
            await client.create("configmaps", config_map("over-http"))

    asyncio.run(create())


def _open_dashboard(kube: LocalCluster) -> None:
    with patch("webbrowser.open"):
        kube.dashboard()


def _use_account(kube: LocalCluster) -> None:
    with kube.env(service_account="default/default"):
        pass


def _install_webhook(kube: LocalCluster) -> None:
    with TemporaryDirectory() as directory:
        kube.install_webhooks(WEBHOOK, Path(directory))


def _read_log(kube: LocalCluster) -> None:
    kube.wait("pod/first", "Running", timeout_s=5)
    kube.logs("pod/first")


def _execute(kube: LocalCluster) -> None:
    kube.wait("pod/first", "Running", timeout_s=5)
    kube.exec("pod/first", ["true"])


def _read_store_url(kube: LocalCluster) -> None:
    with suppress(RuntimeError):  # it has no port
        _ = kube.store_url


def _explain_placement(kube: LocalCluster) -> None:
    kube.apply(pod("placed"))
    kube.placement("pod/placed")


def _run_operator(kube: LocalCluster) -> None:
    """With a Deployment, it also turns on RBAC and opens a TLS port."""
    kube.install(installation())
    with kube.run_operator(mirror(), env=WITH_KUBECONFIG):
        pass


RECORDS: Records = {
    LocalCluster.start: no_fault(not_used="the fixture has called it"),
    LocalCluster.stop: no_fault(not_used="it would end the session's cluster; test_runs.py has it for `kube`"),
    LocalCluster.explore: no_fault({"operator": ["true"], "scenario": print}, not_used="it changes only copies"),
    LocalCluster.create: no_fault({"manifests": pod("first")}),
    LocalCluster.logs: no_fault({"reference": "pod/first"}, use=_read_log),
    LocalCluster.exec: no_fault({"reference": "pod/first", "command": ["true"]}, use=_execute),
    LocalCluster.port_forward: no_fault({"reference": "pod/first", "port": 80}, not_used="it needs a real process"),
    LocalCluster.apply: no_fault({"manifests": [deployment(), build_crd("other.example.com")]}),
    LocalCluster.install: no_fault({"manifests": installation()[1:2]}),
    LocalCluster.wait: no_fault({"reference": "configmap/settings", "timeout_s": 0.1}),
    LocalCluster.patch: no_fault({"reference": "configmap/settings", "patch": {"data": {"color": "red"}}}),
    LocalCluster.scale: no_fault({"reference": "deployment/web", "replicas": 3}),
    LocalCluster.set_status: no_fault({"reference": "node/node-0", "status": {"allocatable": {"cpu": "1"}}}),
    LocalCluster.delete: no_fault({"reference": "configmap/settings"}, use=_replace_crd),
    LocalCluster.get: no_fault({"reference": "site.example.com/blog"}),
    LocalCluster.list: no_fault({"resource": "nodes"}),
    LocalCluster.events: no_fault(),
    LocalCluster.dump: no_fault(use=lambda kube: kube.dump("configmaps")),
    LocalCluster.why: no_fault(),
    LocalCluster.history: no_fault(),
    LocalCluster.aio: no_fault(use=lambda kube: asyncio.run(kube.aio.apply(config_map("awaited")))),
    LocalCluster.client: no_fault(use=_use_client),
    LocalCluster.dashboard: no_fault(use=_open_dashboard),
    LocalCluster.env: no_fault(use=_use_account),
    LocalCluster.kubeconfig: no_fault({"user": "alice"}),
    LocalCluster.kubeconfig_path: no_fault(
        use=lambda kube: kube.kubeconfig_path.with_name("notes").write_text("left behind")
    ),
    LocalCluster.namespace: no_fault(),
    LocalCluster.url: no_fault(),
    LocalCluster.store_url: no_fault(use=_read_store_url),
    LocalCluster.now_s: no_fault(),
    # A crash loop never settles.
    LocalCluster.settle: no_fault(use=lambda kube: kube.settle() if not kube.list("pods") else None),
    LocalCluster.advance: no_fault({"minutes": 2}),
    LocalCluster.snapshot: no_fault(),
    LocalCluster.restore: no_fault(use=lambda kube: kube.restore(kube.snapshot())),
    LocalCluster.set_baseline: no_fault(),
    LocalCluster.reset: no_fault(),
    LocalCluster.route_service: no_fault({"name": "default/guard", "url": "http://127.0.0.1:1"}),
    LocalCluster.placement: no_fault({"pod": "pod/placed"}, use=_explain_placement),
    LocalCluster.can_connect: no_fault({"source": "192.0.2.1", "destination": "192.0.2.2", "port": 80}),
    LocalCluster.run_operator: no_fault({"command": ["true"]}, use=_run_operator),
    LocalCluster.install_webhooks: no_fault(use=_install_webhook),
    LocalCluster.requests: no_fault(use=lambda kube: str(kube.requests)),
    Requests.count: no_fault(),
    Requests.filter: no_fault(),
    Requests.tail: no_fault(),
    Requests.wait: no_fault({"user_agent": "test", "timeout_s": 0.1}),
    Requests.clear: no_fault(),
    LocalCluster.expect_errors: no_fault(use=lambda kube: kube.expect_errors(KeyError)),
}
