"""End-to-end tests of authentication and RBAC over TLS, with kubectl and the official Python client."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import AsyncIterator

import kubernetes
import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from kubernetes.client.rest import ApiException

from apiserver.config import AccessConfig
from apiserver.server import Credentials
from apiserver.testing.local_backend import LocalBackend
from tests.acceptance.conftest import Kubectl
from tests.helpers.waiting import WAIT_S


@pytest.fixture
async def cluster() -> AsyncIterator[LocalBackend]:
    async with LocalBackend(nodes=0, authorization="RBAC") as running:
        yield running


@pytest.fixture
def admin(cluster: LocalBackend, tmp_path) -> Kubectl:
    """kubectl with the rights of an administrator."""
    return Kubectl(tmp_path, cluster.url, credentials=cluster.credentials)


async def succeeds(kubectl: Kubectl, *arguments: str) -> str:
    """Retries a command until it succeeds, and returns its output: controllers and new roles take a moment."""
    async with asyncio.timeout(WAIT_S):
        while (output := await kubectl.run(*arguments)).code:
            pass
    return output.out


async def test_whoami_and_can_i(admin: Kubectl):
    assert "kubernetes-admin" in await admin("auth", "whoami")
    assert await admin("auth", "can-i", "*", "*") == "yes\n"
    listed = await admin("auth", "can-i", "--list")
    assert listed.splitlines()[1].split() == ["*.*", "[]", "[]", "[*]"]
    rejected = await admin.run("auth", "can-i", "delete", "nodes", "--as", "eve")
    assert (rejected.code, rejected.out) == (1, "no\n")
    whoami = json.loads(await admin("auth", "whoami", "-o", "json", "--as", "eve", "--as-group", "dev"))
    assert whoami["status"]["userInfo"] == {"username": "eve", "groups": ["dev", "system:authenticated"]}


async def test_kubectl_creates_roles_and_bindings(admin: Kubectl):
    rejected = await admin.run("get", "pods", "--as", "ada")
    assert rejected.code == 1
    assert rejected.err == (
        'Error from server (Forbidden): pods is forbidden: User "ada" cannot list resource "pods" in API group "" in '
        'the namespace "default"\n'
    )
    await admin("create", "role", "reader", "--verb=get,list,watch", "--resource=pods")
    await admin("create", "rolebinding", "readers", "--role=reader", "--user=ada", "--group=dev")
    await succeeds(admin, "get", "pods", "--as", "ada")
    assert await admin("auth", "can-i", "list", "pods", "--as", "eve", "--as-group", "dev") == "yes\n"
    assert "User   ada" in await admin("describe", "rolebinding", "readers")
    manifest = {
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "x"},
        "rules": [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}],
    }  # fmt: skip
    output = await admin("auth", "reconcile", "-f", "-", stdin=yaml.safe_dump(manifest))
    assert "clusterrole.rbac.authorization.k8s.io/x reconciled" in output
    names = await admin("get", "clusterroles", "-o", "name")
    assert "clusterrole.rbac.authorization.k8s.io/system:kube-scheduler" in names.splitlines()


async def test_the_view_role_covers_deployments_but_not_secrets(admin: Kubectl):
    await admin("create", "rolebinding", "viewers", "--clusterrole=view", "--user=ada")
    await succeeds(admin, "auth", "can-i", "list", "deployments.apps", "--as", "ada")
    assert (await admin.run("auth", "can-i", "list", "secrets", "--as", "ada")).out == "no\n"


async def test_a_service_account_token_works_until_its_account_is_deleted(
    admin: Kubectl, cluster: LocalBackend, tmp_path
):
    await admin("create", "serviceaccount", "bot")
    token = (await admin("create", "token", "bot", "--duration", "10m")).strip()
    await admin("create", "clusterrolebinding", "bots", "--clusterrole=cluster-admin", "--serviceaccount=default:bot")
    authority = tmp_path / "ca.crt"
    authority.write_bytes(cluster.credentials.ca)

    def list_namespaces() -> list[str]:
        configuration = kubernetes.client.Configuration(host=cluster.url)
        configuration.ssl_ca_cert = str(authority)
        configuration.api_key = {"authorization": f"Bearer {token}"}
        with kubernetes.client.ApiClient(configuration) as client:
            core = kubernetes.client.CoreV1Api(client)
            while True:
                try:
                    return [item.metadata.name for item in core.list_namespace().items]
                except ApiException as error:
                    if error.status != 403:  # the binding may not have its effect yet
                        raise

    async with asyncio.timeout(WAIT_S):
        assert "kube-system" in await asyncio.to_thread(list_namespaces)
    await admin("delete", "serviceaccount", "bot")
    with pytest.raises(ApiException) as caught:
        await asyncio.to_thread(list_namespaces)
    assert caught.value.status == 401
    assert json.loads(caught.value.body)["reason"] == "Unauthorized"


async def test_a_user_logs_in_with_an_approved_certificate(admin: Kubectl, cluster: LocalBackend, tmp_path):
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ada")])
    request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    manifest = {
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "ada"},
        "spec": {"request": base64.b64encode(request.public_bytes(pem)).decode(), "usages": ["client auth"],
                 "signerName": "kubernetes.io/kube-apiserver-client", "expirationSeconds": 86400},
    }  # fmt: skip
    await admin("create", "-f", "-", stdin=yaml.safe_dump(manifest))
    assert "Pending" in await admin("get", "csr", "ada")
    approved = await admin("certificate", "approve", "ada")
    assert approved == "certificatesigningrequest.certificates.k8s.io/ada approved\n"
    async with asyncio.timeout(WAIT_S):
        while not (certificate := await admin("get", "csr", "ada", "-o", "jsonpath={.status.certificate}")):
            pass
    assert "Approved,Issued" in await admin("get", "csr", "ada")
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    credentials = Credentials(cluster.credentials.ca, certificate=base64.b64decode(certificate), key=private)
    (tmp_path / "ada").mkdir()
    ada = Kubectl(tmp_path / "ada", cluster.url, credentials=credentials)
    assert "ada" in await ada("auth", "whoami")


async def test_the_ca_certificate_is_in_a_config_map(admin: Kubectl, cluster: LocalBackend):
    """Pods mount kube-root-ca.crt to verify the API server."""
    found = json.loads(await succeeds(admin, "get", "configmap", "kube-root-ca.crt", "-o", "json"))
    assert found["data"]["ca.crt"].encode() == cluster.credentials.ca


async def test_a_token_from_a_token_file_is_accepted(tmp_path):
    tokens = tmp_path / "tokens.csv"
    tokens.write_text("s3cret,ada,7,system:masters\n")
    access = AccessConfig(tls=True, token_auth_file=str(tokens), authorization_modes=("RBAC",))
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, access=access) as cluster:
        kubectl = Kubectl(tmp_path, cluster.url, credentials=Credentials(ca=cluster.credentials.ca))
        assert (await kubectl.run("get", "pods")).code == 1
        assert "No resources" in (await kubectl.run("get", "pods", "--token", "s3cret")).err
        assert (await kubectl.run("get", "pods", "--token", "guessed")).err.startswith("error: You must be logged in")
