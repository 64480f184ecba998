"""An operator beside the test: it runs with its ServiceAccount, and serves the webhooks of its manifests."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from apiserver import LocalCluster, StatusError, WebhookEndpoint
from apiserver.client import Client, HttpTransport, ManifestError, load_kubeconfig
from tests.helpers import builders
from tests.helpers.processes import find_binary

RBAC = """
apiVersion: v1
kind: ServiceAccount
metadata: {name: operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: operator}
rules: [{apiGroups: [""], resources: [configmaps], verbs: [list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: operator}
subjects: [{kind: ServiceAccount, name: operator}]
"""
WEBHOOKS = """
apiVersion: v1
kind: Service
metadata: {name: webhook-service, namespace: system}
spec: {ports: [{port: 443, targetPort: 9443}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: sites, creationTimestamp: null}
webhooks:
- name: default.example.com
  clientConfig: {service: {namespace: system, name: webhook-service, path: /mutate}}
  rules: [{apiGroups: [operators.example.com], apiVersions: [v1], resources: [sites], operations: [CREATE]}]
  admissionReviewVersions: [v1]
  sideEffects: None
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: sites}
webhooks:
- name: validate.example.com
  clientConfig: {url: "https://webhooks.example.com/validate", caBundle: Cg==}
  rules: [{apiGroups: [operators.example.com], apiVersions: [v1], resources: [sites], operations: [CREATE]}]
  admissionReviewVersions: [v1]
  sideEffects: None
"""
CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.operators.example.com}
spec:
  group: operators.example.com
  scope: Namespaced
  names: {plural: sites, singular: site, kind: Site}
  conversion:
    strategy: Webhook
    webhook:
      clientConfig: {service: {namespace: system, name: webhook-service, path: /convert}}
      conversionReviewVersions: [v1]
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
"""
SITE = {"apiVersion": "operators.example.com/v2", "kind": "Site", "metadata": {"generateName": "blog-"}}


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=0, authorization="RBAC") as cluster:
        yield cluster


@pytest.mark.integration
async def test_an_operator_has_only_the_permissions_of_its_service_account(kube: LocalCluster):
    kube.apply(RBAC)
    with kube.env(service_account="default/operator") as path:
        assert path.stat().st_mode & 0o077 == 0
        async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(os.environ["KUBECONFIG"]))) as operator:
            await operator.list("configmaps", "default")
            with pytest.raises(StatusError, match=':operator" cannot list resource "secrets"'):
                await operator.list("secrets", "default")
        kube.create(builders.config_map())  # the test itself remains the administrator


@pytest.mark.integration
def test_a_process_can_read_the_accounts_kubeconfig_after_the_block_and_after_a_reset():
    with LocalCluster(nodes=0, authorization="RBAC", apply=[RBAC]) as kube:
        with kube.env(service_account="default/operator") as path:
            token = load_kubeconfig(path).token
        kube.reset()
        assert load_kubeconfig(path).token == token
    assert not path.exists()


@pytest.mark.integration
async def test_every_way_to_get_credentials_follows_the_service_account(kube: LocalCluster):
    kube.apply(RBAC)
    administrator = kube.kubeconfig_path
    with kube.env(service_account="default/operator") as path, kube.env() as nested:
        assert kube.kubeconfig_path == kube.aio.kubeconfig_path == nested == path != administrator
        assert kube.kubeconfig()["users"] == [{"name": "operator", "user": {"token": load_kubeconfig(path).token}}]
        async with kube.client() as client:
            with pytest.raises(StatusError, match=':operator" cannot list resource "secrets"'):
                await client.list("secrets", "default")
        with kube.env(service_account="default/default") as other:  # its token is requested by the administrator
            assert kube.kubeconfig_path == other
        assert kube.kubeconfig_path == path
    assert kube.kubeconfig_path == administrator
    with pytest.raises(ValueError, match="groups need a user"):
        kube.kubeconfig(groups=["viewers"])


@pytest.mark.parametrize("tls", [False, True])
def test_a_service_account_is_rejected_if_the_cluster_would_allow_everything(tls: bool):
    with LocalCluster(nodes=0, controllers=None, scheduler=None, tls=tls, authorization="AlwaysAllow") as kube:
        kube.apply(RBAC)
        with pytest.raises(RuntimeError, match="AlwaysAllow"), kube.env(service_account="default/operator"):
            pass


@pytest.mark.parametrize(
    ("account", "message"), [("", "NAMESPACE/NAME"), ("operator", "NAMESPACE/NAME"), ("default/gone", "not found")]
)
def test_a_bad_service_account_does_not_mean_the_administrator(kube: LocalCluster, account: str, message: str):
    with pytest.raises((ValueError, StatusError), match=message), kube.env(service_account=account):
        pass


@contextmanager
def serve(endpoint: WebhookEndpoint) -> Iterator[set[str]]:
    """Runs a webhook server that allows and converts everything. Yields the paths that it was called with."""
    paths: set[str] = set()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            paths.add(self.path.partition("?")[0])
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            request = review["request"]
            converted = [{**obj, "apiVersion": request["desiredAPIVersion"]} for obj in request.get("objects", ())]
            result = (
                {"result": {"status": "Success"}, "convertedObjects": converted} if converted else {"allowed": True}
            )
            body = json.dumps({**review, "response": {"uid": request["uid"], **result}}).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with HTTPServer((endpoint.host, endpoint.port), Handler) as server:
        server.socket = endpoint.ssl_context().wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield paths
        finally:
            server.shutdown()


@pytest.mark.integration
def test_admission_and_conversion_webhooks_reach_the_local_server(kube: LocalCluster, tmp_path: Path):
    kube.apply(CRD)
    endpoint = kube.install_webhooks([WEBHOOKS, CRD], tmp_path / "certs")
    with serve(endpoint) as paths:
        kube.create(SITE)
    assert paths == {"/mutate", "/validate", "/convert"}
    assert endpoint.key_file.stat().st_mode & 0o077 == 0


@pytest.mark.integration
def test_a_running_server_is_registered_again_after_a_reset(kube: LocalCluster, tmp_path: Path):
    endpoint = kube.install_webhooks(WEBHOOKS, tmp_path)
    with serve(endpoint) as paths:
        kube.reset()
        kube.install_webhooks([WEBHOOKS, CRD], tmp_path, port=endpoint.port)
        kube.create(SITE)
    assert "/validate" in paths


def test_a_certificate_for_another_host_is_kept_and_rejected(kube: LocalCluster, tmp_path: Path):
    certificate = kube.install_webhooks(WEBHOOKS, tmp_path).cert_file.read_bytes()
    with pytest.raises(ValueError, match="tls.crt is not valid for other.test"):
        kube.install_webhooks(WEBHOOKS, tmp_path, host="other.test")
    assert (tmp_path / "tls.crt").read_bytes() == certificate


@pytest.mark.integration
@pytest.mark.skipif(not find_binary("kubectl"), reason="kubectl is not installed")
def test_the_webhook_directory_of_kubebuilder_is_a_kustomization(kube: LocalCluster, tmp_path: Path):
    (tmp_path / "manifests.yaml").write_text(WEBHOOKS)
    (tmp_path / "kustomizeconfig.yaml").write_text("nameReference: []")
    (tmp_path / "kustomization.yaml").write_text("resources: [manifests.yaml]\nconfigurations: [kustomizeconfig.yaml]")
    endpoint = kube.install_webhooks(tmp_path, tmp_path / "certs")
    (webhook,) = kube.wait("mutatingwebhookconfiguration/sites")["webhooks"]
    assert webhook["clientConfig"]["url"] == f"https://127.0.0.1:{endpoint.port}/mutate"


@pytest.mark.parametrize("arguments", [{"cert_dir": ""}, {"host": ""}, {"port": 70_000}])
def test_bad_arguments_install_nothing(kube: LocalCluster, tmp_path: Path, arguments: dict):
    with pytest.raises(ValueError, match="expected a"):
        kube.install_webhooks(WEBHOOKS, **{"cert_dir": tmp_path, **arguments})
    assert kube.list("mutatingwebhookconfigurations") == []


def test_manifests_without_a_webhook_are_an_error(kube: LocalCluster, tmp_path: Path):
    with pytest.raises(ManifestError, match="no admission webhook"):
        kube.install_webhooks(RBAC, tmp_path)
