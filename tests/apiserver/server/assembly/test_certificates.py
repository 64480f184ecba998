"""CertificateSigningRequests: which user they name, and who may approve and sign them."""

from __future__ import annotations

import base64
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import NameOID

from apiserver.config import AccessConfig
from apiserver.server.auth import ADMIN_USER, User
from tests.apiserver.objects.kinds.cases import MINIMAL as BODIES
from tests.apiserver.server.assembly.conftest import call

PATH = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
ADA = User("ada", "7", ("dev", "system:authenticated"), {"scopes": ("a", "b")})


def request_pem(common_name="ada", *organizations):
    names = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, each) for each in organizations]
    subject = x509.Name([*names, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    key = ec.generate_private_key(ec.SECP256R1())
    signed = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    return base64.b64encode(signed.public_bytes(serialization.Encoding.PEM)).decode()


def signing_request(name="r", pem=None, signer="kubernetes.io/kube-apiserver-client", **spec):
    spec = {"request": pem or request_pem(), "signerName": signer, "usages": ["client auth"], **spec}
    return {"metadata": {"name": name}, "spec": spec}


def certificate() -> str:
    """A self-signed certificate, as `status.certificate` holds it."""
    key, name = ed25519.Ed25519PrivateKey.generate(), x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ada")])
    start, end = datetime(2020, 1, 1, tzinfo=UTC), datetime(2040, 1, 1, tzinfo=UTC)
    signed = x509.CertificateBuilder(name, name, key.public_key(), 1, start, end).sign(key, None)
    return base64.b64encode(signed.public_bytes(serialization.Encoding.PEM)).decode()


def with_condition(obj, kind="Approved"):
    condition = {"type": kind, "status": "True", "reason": "Because", "message": "so"}
    return {**obj, "status": {**obj.get("status", {}), "conditions": [condition]}}


@pytest.fixture
async def server(start):
    """A server on which ada may do everything with certificate requests, but has no permission for a signer."""
    server = await start(AccessConfig(authorization_modes=("RBAC",)))
    rule = {"apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests",
            "certificatesigningrequests/approval", "certificatesigningrequests/status", "clustertrustbundles",
            "podcertificaterequests", "podcertificaterequests/status"], "verbs": ["*"]}  # fmt: skip
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "requester"}
    subjects = [{"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": "ada"}]
    await call(server, ADMIN_USER, "POST", f"{RBAC}/clusterroles", {"metadata": {"name": "requester"}, "rules": [rule]})
    body = {"metadata": {"name": "requester"}, "roleRef": reference, "subjects": subjects}
    await call(server, ADMIN_USER, "POST", f"{RBAC}/clusterrolebindings", body)
    await server.registry.list(server.registry.catalog.find("rbac.authorization.k8s.io", "v1", "clusterrolebindings"))
    return server


async def test_requests_with_unknown_algorithms_and_names_are_served(server):
    key = ed25519.Ed25519PrivateKey.generate()
    # A list with one name of the type x400Address.
    names = x509.UnrecognizedExtension(x509.ExtensionOID.SUBJECT_ALTERNATIVE_NAME, bytes.fromhex("3004a3023000"))
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ada")])
    builder = x509.CertificateSigningRequestBuilder().subject_name(subject).add_extension(names, critical=False)
    signed = builder.sign(key, None)
    der, content = signed.public_bytes(serialization.Encoding.DER), signed.tbs_certrequest_bytes
    unknown = (
        der[:-64].replace(bytes.fromhex("2b6570"), bytes.fromhex("2b657f")) + der[-64:]
    )  # the algorithm's identifier
    no_text = content.replace(b"ada", b"\xff\xff\xff")
    wrong_name = der.replace(content, no_text)[:-64] + key.sign(no_text)
    for number, (body, expected) in enumerate(((der, 201), (unknown, 422), (wrong_name, 422))):
        pem = (
            b"-----BEGIN CERTIFICATE REQUEST-----\n" + base64.encodebytes(body) + b"-----END CERTIFICATE REQUEST-----\n"
        )
        request = signing_request(f"r{number}", base64.b64encode(pem).decode())
        status, response = await call(server, ADA, "POST", PATH, request)
        assert status == expected, response


async def test_a_request_names_the_authenticated_user(server):
    body = signing_request(username="root", groups=["system:masters"], uid="0", extra={"x": ["y"]})
    status, obj = await call(server, ADA, "POST", PATH, body)
    assert status == 201, obj
    user = {field: obj["spec"].get(field) for field in ("username", "uid", "groups", "extra")}
    assert user == {"username": "ada", "uid": "7", "groups": ["dev", "system:authenticated"],
                    "extra": {"scopes": ["a", "b"]}}  # fmt: skip


async def test_approving_and_signing_need_permission_for_the_signer(server):
    _, obj = await call(server, ADA, "POST", PATH, signing_request())
    status, error = await call(server, ADA, "PUT", f"{PATH}/r/approval", with_condition(obj))
    assert status == 403
    assert error["message"] == (
        'certificatesigningrequests.certificates.k8s.io "r" is forbidden: user not permitted to approve requests with '
        'signerName "kubernetes.io/kube-apiserver-client"'
    )
    status, approved = await call(server, ADMIN_USER, "PUT", f"{PATH}/r/approval", with_condition(obj))
    assert status == 200
    [condition] = approved["status"]["conditions"]
    assert condition["type"] == "Approved" and condition["lastUpdateTime"] == condition["lastTransitionTime"]
    signed = {**approved, "status": {**approved["status"], "certificate": certificate()}}
    status, error = await call(server, ADA, "PUT", f"{PATH}/r/status", signed)
    assert status == 403 and "user not permitted to sign requests" in error["message"]


async def test_conditions_can_only_be_set_by_the_approval_subresource(server):
    _, obj = await call(server, ADMIN_USER, "POST", PATH, with_condition(signing_request()))
    assert "conditions" not in obj.get("status", {})
    status, error = await call(server, ADMIN_USER, "PUT", f"{PATH}/r/status", with_condition(obj))
    assert (status, error["reason"]) == (422, "Invalid")
    _, obj = await call(server, ADMIN_USER, "PUT", f"{PATH}/r/approval", with_condition(obj, "Denied"))
    assert [condition["type"] for condition in obj["status"]["conditions"]] == ["Denied"]
    status, obj = await call(server, ADMIN_USER, "PUT", f"{PATH}/r/approval", with_condition(obj))
    assert (status, obj["reason"]) == (422, "Invalid")


async def test_requests_for_the_group_system_masters_are_rejected(server):
    pem = request_pem("ada", "system:masters")
    status, obj = await call(server, ADA, "POST", PATH, signing_request(pem=pem))
    assert status == 403
    assert obj["message"].endswith(
        "use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed"
    )


async def test_certificates_of_pods_and_bundles_need_permission_for_the_signer(server):
    root, signer = "/apis/certificates.k8s.io/v1", "example.com/x"
    bundle = {
        "metadata": {"name": "example.com:x:1"},
        "spec": {**BODIES["ClusterTrustBundle"]["spec"], "signerName": signer},
    }
    status, response = await call(server, ADA, "POST", f"{root}/clustertrustbundles", bundle)
    assert (status, response["message"]) == (
        403,
        'clustertrustbundles.certificates.k8s.io "example.com:x:1" is forbidden: user not permitted to attest for signerName '
        '"example.com/x"',
    )
    assert (await call(server, ADMIN_USER, "POST", f"{root}/clustertrustbundles", bundle))[0] == 201

    requests = f"{root}/namespaces/default/podcertificaterequests"
    status, created = await call(server, ADA, "POST", requests, BODIES["PodCertificateRequest"])
    assert status == 201, created
    condition = {"type": "Denied", "status": "True", "reason": "No", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    denied = {**created, "status": {"conditions": [condition]}}
    status, response = await call(server, ADA, "PUT", f"{requests}/x/status", denied)
    assert status == 422
    assert response["details"]["causes"][0]["field"] == "spec.signerName"
    assert (await call(server, ADMIN_USER, "PUT", f"{requests}/x/status", denied))[0] == 200
