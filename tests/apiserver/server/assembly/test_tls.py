"""TLS and authentication: certificates, token files, service account tokens, authenticating proxies, and unsafe settings."""

from __future__ import annotations

import asyncio
import base64
import datetime
import socket
import ssl
import subprocess
import sys
import tracemalloc
from contextlib import contextmanager
from unittest import mock

import aiohttp
import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from apiserver.config import AccessConfig, ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.assembly.access_control import check_access_config
from apiserver.server.assembly.tls import ApiServerTls
from apiserver.server.auth import ADMIN_USER, User
from kvcluster.support.security.pki import (
    KeyPair,
    PkiError,
    find_pair,
    is_valid_for,
    issue_client,
    issue_serving,
    load_pair,
    make_ca,
    write_pair,
)
from kvcluster.support.timing import unpatched
from tests.apiserver.server.assembly.conftest import call, call_over_socket

SECURE = AccessConfig(tls=True, authorization_modes=("RBAC",))
WHOAMI = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
TOKENS = "/api/v1/namespaces/default/serviceaccounts/bot/token"


def trusting(ca: bytes, client: KeyPair | None = None, directory=None) -> ssl.SSLContext:
    """Returns a context that trusts this CA. The client certificate `client` is written to `directory`."""
    context = ssl.create_default_context(cadata=ca.decode())
    if client is not None:
        write_pair(directory, "client", client)
        context.load_cert_chain(directory / "client.crt", directory / "client.key")
    return context


async def whoami(server, **credentials):
    """Returns the status and the authenticated user of a request with these arguments of `call_over_socket`."""
    status, obj = await call_over_socket(server, "POST", WHOAMI, {}, **credentials)
    return status, obj["status"]["userInfo"] if status == 201 else obj


@pytest.fixture
async def secure(start, tmp_path):
    return await start(SECURE._replace(cert_dir=str(tmp_path / "pki")))


async def test_the_administrator_has_a_client_certificate(secure, tmp_path):
    credentials = secure.credentials
    assert secure.url.startswith("https://")
    context = trusting(credentials.ca, KeyPair(credentials.certificate, credentials.key), tmp_path)
    status, user = await whoami(secure, context=context)
    assert (status, user["username"]) == (201, "kubernetes-admin")
    assert user["groups"] == ["system:masters", "system:authenticated"]
    assert (await call_over_socket(secure, "GET", "/api/v1/secrets", context=context))[0] == 200


async def test_a_client_certificate_contains_the_user_and_groups(secure, tmp_path):
    authority = KeyPair((tmp_path / "pki/ca.crt").read_bytes(), (tmp_path / "pki/ca.key").read_bytes())
    context = trusting(authority.certificate, issue_client(authority, "ada", ["dev", "ops"]), tmp_path)
    status, user = await whoami(secure, context=context)
    assert (status, user["username"], user["groups"]) == (201, "ada", ["dev", "ops", "system:authenticated"])
    assert (await call_over_socket(secure, "GET", "/api/v1/secrets", context=context))[0] == 403


async def test_anonymous_users_can_only_read_public_paths(secure):
    context = trusting(secure.credentials.ca)
    assert (await call_over_socket(secure, "GET", "/readyz", context=context)) == (200, "ok")
    status, obj = await call_over_socket(secure, "GET", "/api/v1/pods", context=context)
    assert (status, obj["reason"]) == (403, "Forbidden")


async def test_an_invalid_token_gets_401(secure):
    status, obj = await call_over_socket(
        secure, "GET", "/readyz", context=trusting(secure.credentials.ca), token="nope"
    )
    assert status == 401
    assert obj == {
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": "Unauthorized",
        "reason": "Unauthorized", "code": 401,
    }  # fmt: skip


async def test_a_certificate_of_another_ca_fails_the_handshake(secure, tmp_path):
    context = trusting(secure.credentials.ca, issue_client(make_ca(), "root", ["system:masters"]), tmp_path)
    with pytest.raises((aiohttp.ClientError, ConnectionError)):
        await call_over_socket(secure, "GET", "/readyz", context=context)


@contextmanager
def days_from_now(days: float):
    with mock.patch.object(unpatched, "time", return_value=unpatched.time() + days * 86_400):
        yield


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_an_expired_client_certificate_is_explained_to_the_client_and_in_the_log(
    secure, tmp_path, caplog, version
):
    authority = find_pair(tmp_path / "pki", "ca")
    with days_from_now(-400):
        context = trusting(authority.certificate, issue_client(authority, "ada", ["system:masters"]), tmp_path)
    context.maximum_version = version
    address = "127.0.0.1", int(secure.url.rpartition(":")[2])

    def request() -> None:
        with context.wrap_socket(socket.create_connection(address, 30), server_hostname=address[0]) as connection:
            connection.recv(1)

    for _ in range(2):
        with pytest.raises(ssl.SSLError, match="CERTIFICATE_EXPIRED"):
            await asyncio.to_thread(request)
    assert caplog.text.count("rejected a client certificate in the TLS handshake: certificate has expired") == 1


@pytest.mark.parametrize(("days", "problem"), [(-3700, "expired at"), (1, "is not valid before")])
def test_a_ca_that_is_not_valid_now_names_its_file_and_a_way_out_that_works(tmp_path, days, problem):
    config = SECURE._replace(cert_dir=str(tmp_path))
    with days_from_now(days):
        ApiServerTls(config, "127.0.0.1")
    with pytest.raises(PkiError, match=f"{tmp_path}/ca.crt {problem}") as raised:
        ApiServerTls(config, "127.0.0.1")
    for name in str(raised.value).partition("new ones: ")[2].partition(". Clients")[0].split():
        (tmp_path / name).unlink()
    ApiServerTls(config, "127.0.0.1")
    assert is_valid_for(find_pair(tmp_path, "apiserver"), ["localhost"])


def test_a_serving_certificate_from_the_future_is_replaced(tmp_path):
    write_pair(tmp_path, "ca", make_ca())
    write_pair(tmp_path, "front-proxy-ca", make_ca())
    config = SECURE._replace(cert_dir=str(tmp_path))
    with days_from_now(1):
        future = ApiServerTls(config, "127.0.0.1").identity.serving
    assert ApiServerTls(config, "127.0.0.1").identity.serving != future


def test_the_server_has_an_explicit_certificate_chain(tmp_path):
    # With another CA for clients, OpenSSL cannot complete the chain from the certificates that it trusts.
    write_pair(tmp_path, "clients", make_ca("clients"))
    tls = ApiServerTls(SECURE._replace(client_ca_file=str(tmp_path / "clients.crt")), "127.0.0.1")
    context = trusting(tls.identity.ca)
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # which sends certificates unencrypted
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server, server_hostname="localhost")
    server = tls.context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    assert ssl.PEM_cert_to_DER_cert(tls.identity.ca.decode()) in to_client.read()


async def test_clients_with_an_old_version_of_tls_are_rejected(start):
    server = await start(SECURE._replace(tls_min_version="VersionTLS13"))
    context = trusting(server.credentials.ca)
    assert (await call_over_socket(server, "GET", "/readyz", context=context)) == (200, "ok")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(aiohttp.ClientConnectionError):
        await call_over_socket(server, "GET", "/readyz", context=context)


async def test_the_serving_certificate_covers_the_names_of_the_service(secure, tmp_path):
    names = ("kubernetes.default.svc", "localhost", "127.0.0.1", "10.96.0.1")
    assert is_valid_for(find_pair(tmp_path / "pki", "apiserver"), names)


async def test_generated_certificates_are_reused_and_keys_are_private(start, tmp_path):
    access = SECURE._replace(cert_dir=str(tmp_path / "pki"))
    first = await start(access)
    second = await start(access)
    assert first.credentials.ca == second.credentials.ca
    for name in ("ca.key", "apiserver.key", "sa.key"):
        assert (tmp_path / "pki" / name).stat().st_mode & 0o777 == 0o600
    identity = ApiServerTls(access, "127.0.0.1").identity
    assert identity.authority_key.startswith(b"-----BEGIN")
    assert "PRIVATE" not in repr(first.credentials) + repr(identity)


async def test_certificate_files_are_reloaded_when_they_change(tmp_path):
    authority = make_ca()
    write_pair(tmp_path, "tls", issue_serving(authority, ["127.0.0.1"]))
    files = {"tls_cert_file": str(tmp_path / "tls.crt"), "tls_private_key_file": str(tmp_path / "tls.key")}
    tls = ApiServerTls(AccessConfig(**files), "127.0.0.1")
    assert tls.reload_if_changed() == ""
    (tmp_path / "tls.key").write_text("no key")
    assert "tls.crt" in tls.reload_if_changed()
    write_pair(tmp_path, "tls", issue_serving(authority, ["127.0.0.1", "new.example"]))
    assert tls.reload_if_changed() == ""


async def test_a_client_ca_file_without_certificates_is_an_error(start, tmp_path):
    (tmp_path / "ca.crt").write_text("nonsense")
    with pytest.raises(OSError, match=r"ca\.crt: invalid PEM certificates"):
        await start(AccessConfig(tls=True, client_ca_file=str(tmp_path / "ca.crt")))


async def test_token_files_and_impersonation(start, tmp_path):
    tokens = tmp_path / "tokens.csv"
    tokens.write_text('s3cret,ada,7,"dev,ops"\nroot,root,0,system:masters\n')
    server = await start(AccessConfig(token_auth_file=str(tokens), authorization_modes=("RBAC",)))
    assert (await whoami(server, token="s3cret"))[1] == {
        "username": "ada", "uid": "7", "groups": ["dev", "ops", "system:authenticated"],
    }  # fmt: skip
    headers = [("Impersonate-User", "eve"), ("Impersonate-Group", "a"), ("Impersonate-Group", "b"),
               ("Impersonate-Extra-Reason", "x"), ("Impersonate-Extra-Reason", "y")]  # fmt: skip
    assert (await whoami(server, token="root", headers=headers))[1] == {
        "username": "eve", "groups": ["a", "b", "system:authenticated"], "extra": {"reason": ["x", "y"]},
    }  # fmt: skip
    assert (await whoami(server, token="s3cret", headers=headers))[0] == 403


async def test_anonymous_requests_can_be_disabled(start):
    server = await start(AccessConfig(anonymous_auth=False))
    assert (await call_over_socket(server, "GET", "/readyz"))[0] == 401
    assert (await call_over_socket(server, "GET", "/readyz", token=server.credentials.token))[0] == 200


# ---- service accounts ----


@pytest.fixture
async def bot(secure):
    """The service account "bot"."""
    path = "/api/v1/namespaces/default/serviceaccounts"
    status, account = await call(secure, ADMIN_USER, "POST", path, {"metadata": {"name": "bot"}})
    assert status == 201
    return account


def token_request(**spec):
    return {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}


async def test_a_service_account_token_is_valid_until_the_account_is_deleted(secure, bot):
    status, obj = await call(secure, ADMIN_USER, "POST", TOKENS, token_request(expirationSeconds=600))
    assert status == 201
    assert obj["spec"] == {
        "audiences": ["https://kubernetes.default.svc"], "expirationSeconds": 600, "boundObjectRef": None,
    }  # fmt: skip
    assert obj["metadata"].keys() == {"name", "namespace", "uid", "creationTimestamp", "managedFields"}
    token = obj["status"]["token"]
    context = trusting(secure.credentials.ca)
    status, user = await whoami(secure, context=context, token=token)
    assert (user["username"], user["uid"]) == ("system:serviceaccount:default:bot", bot["metadata"]["uid"])
    assert user["groups"][:2] == ["system:serviceaccounts", "system:serviceaccounts:default"]
    review = {"spec": {"token": token}}
    path = "/apis/authentication.k8s.io/v1/tokenreviews"
    _, obj = await call(secure, ADMIN_USER, "POST", path, review)
    assert obj["status"]["authenticated"] is True
    assert obj["status"]["audiences"] == ["https://kubernetes.default.svc"]
    await call(secure, ADMIN_USER, "DELETE", "/api/v1/namespaces/default/serviceaccounts/bot")
    await secure.registry.list(secure.registry.catalog.find("", "v1", "serviceaccounts"))
    assert (await whoami(secure, context=context, token=token))[0] == 401
    _, obj = await call(secure, ADMIN_USER, "POST", path, review)
    assert obj["status"] == {"user": {}, "error": '[invalid bearer token, serviceaccounts "bot" not found]'}


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has nodes that run processes")
async def test_pods_cannot_use_the_credentials_of_an_administrator(secure, start, bot, tmp_path):
    """They may have read a copy of the kubeconfig."""
    admin, pods = secure.credentials, {"source": "127.244.0.9"}
    context = trusting(admin.ca, KeyPair(admin.certificate, admin.key), tmp_path)
    status, rejection = await whoami(secure, context=context, **pods)
    assert status == 403 and "not valid in a pod" in rejection["message"]
    _, obj = await call(secure, ADMIN_USER, "POST", TOKENS, token_request())
    token = obj["status"]["token"]
    assert (await whoami(secure, context=trusting(admin.ca), token=token, **pods))[0] == 201
    server = await start(AccessConfig(anonymous_auth=False))
    assert (await whoami(server, token=server.credentials.token))[0] == 201
    assert (await whoami(server, token=server.credentials.token, **pods))[0] == 403
    unprotected = await start(AccessConfig())
    assert (await whoami(unprotected, **pods))[0] == 201


async def test_tokens_can_be_verified_with_the_published_keys(secure, bot):
    _, obj = await call(secure, ADMIN_USER, "POST", TOKENS, token_request(audiences=["vault"]))
    token = obj["status"]["token"]
    _, configuration = await call(secure, ADMIN_USER, "GET", "/.well-known/openid-configuration")
    _, root = await call(secure, ADMIN_USER, "GET", "/")
    assert {"/.well-known/openid-configuration", "/openid/v1/jwks"} <= set(root["paths"])
    assert configuration["issuer"] == "https://kubernetes.default.svc"
    assert configuration["jwks_uri"] == f"{secure.url}/openid/v1/jwks"
    _, keys = await call(secure, ADMIN_USER, "GET", "/openid/v1/jwks")
    [key] = jwt.PyJWKSet.from_dict(keys).keys
    claims = jwt.decode(
        token,
        jwt.Key.load(key.key, key.algorithm_name),
        [key.algorithm_name],
        audience="vault",
        issuer=configuration["issuer"],
    )
    assert claims["kubernetes.io"]["serviceaccount"]["name"] == "bot"


@pytest.mark.parametrize(
    ("spec", "code", "message"),
    [
        (
            {"expirationSeconds": 599},
            422,
            'TokenRequest.authentication.k8s.io "" is invalid: spec.expirationSeconds: Invalid value: 599: may not '
            "specify a duration less than 10 minutes",
        ),
        (
            {"expirationSeconds": 2**32 + 1},
            422,
            'TokenRequest.authentication.k8s.io "" is invalid: spec.expirationSeconds: Invalid value: 4294967297: may '
            "not specify a duration larger than 2^32 seconds",
        ),
        (
            {"boundObjectRef": {"kind": "Deployment", "apiVersion": "apps/v1", "name": "x"}},
            400,
            "cannot bind token to object of type apps/v1, Kind=Deployment",
        ),
        ({"boundObjectRef": {"kind": "Secret", "apiVersion": "v1", "name": "x"}}, 404, 'secrets "x" not found'),
    ],
)
async def test_invalid_token_requests_are_rejected(secure, bot, spec, code, message):
    status, obj = await call(secure, ADMIN_USER, "POST", TOKENS, token_request(**spec))
    assert (status, obj["message"]) == (code, message)


async def test_a_token_can_be_bound_to_an_object_and_its_uid(secure, bot):
    secrets = "/api/v1/namespaces/default/secrets"
    _, secret = await call(secure, ADMIN_USER, "POST", secrets, {"metadata": {"name": "s"}})
    reference = {"kind": "Secret", "apiVersion": "v1", "name": "s", "uid": "another"}
    status, obj = await call(secure, ADMIN_USER, "POST", TOKENS, token_request(boundObjectRef=reference))
    assert (status, obj["reason"]) == (409, "Conflict")
    reference["uid"] = secret["metadata"]["uid"]
    status, obj = await call(secure, ADMIN_USER, "POST", TOKENS, token_request(boundObjectRef=reference))
    assert status == 201
    await call(secure, ADMIN_USER, "DELETE", f"{secrets}/s")
    await secure.registry.list(secure.registry.catalog.find("", "v1", "secrets"))
    assert (await whoami(secure, context=trusting(secure.credentials.ca), token=obj["status"]["token"]))[0] == 401


# ---- unsafe and contradictory settings ----


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "192.0.2.1", "example.com"])
def test_a_server_without_tls_or_authentication_needs_a_loopback_address(host):
    with pytest.raises(ValueError, match="serve TLS"):
        check_access_config(AccessConfig(), host)
    with pytest.raises(ValueError, match="serve TLS"):
        check_access_config(AccessConfig(token_auth_file="t"), host)
    check_access_config(AccessConfig(is_exposed=True), host)
    check_access_config(SECURE, host)


@pytest.mark.parametrize(
    "config",
    [AccessConfig(authorization_modes=("Webhook",)),
     AccessConfig(authorization_modes=("RBAC", "RBAC")), AccessConfig(tls_private_key_file="x"),
     AccessConfig(service_account_issuers=())],
)  # fmt: skip
def test_contradictory_settings_are_rejected(config):
    with pytest.raises(ValueError):
        check_access_config(config, "127.0.0.1")


async def test_without_authentication_service_account_tokens_are_still_checked(start):
    server = await start(AccessConfig())
    assert (await whoami(server, token="anything"))[1]["username"] == "system:unsecured"
    forged = jwt.encode(
        {"iss": "https://kubernetes.default.svc", "sub": "x"}, jwt.Key.load(b"k" * 32, "HS256"), algorithm="HS256"
    )
    assert (await whoami(server, token=forged))[0] == 401
    empty = base64.urlsafe_b64encode(b"{}").decode()
    assert (await whoami(server, token=f"{empty}.{empty}.x"))[0] == 201, "a token of another issuer was rejected"


def test_cryptography_is_loaded_only_when_it_is_needed():
    code = "import sys, apiserver.server; assert 'cryptography' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)


def test_the_constructor_checks_the_settings():
    with pytest.raises(ValueError, match="serve TLS"):
        ApiServer(ApiServerConfig(host="0.0.0.0"), None)


async def test_the_client_ca_is_published_for_other_servers(secure):
    path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication"
    status, obj = await call(secure, User("system:kube-scheduler", groups=("system:authenticated",)), "GET", path)
    assert (status, obj["data"]["client-ca-file"].encode()) == (200, secure.credentials.ca)


@pytest.mark.integration
async def test_tokens_are_never_logged(secure, bot, caplog):
    caplog.set_level("DEBUG")
    _, obj = await call(secure, ADMIN_USER, "POST", TOKENS, token_request())
    token = obj["status"]["token"]
    context = trusting(secure.credentials.ca)
    for secret in (token, token[:-4] + "AAAA", "s3cret"):
        await call_over_socket(secure, "GET", "/api/v1/pods", context=context, token=secret)
        assert secret not in caplog.text


# ---- authenticating proxies ----


def issue_authority(authority, name):
    """An intermediate CA, signed by `authority`."""
    signer, key = load_pair(authority)
    own = ec.generate_private_key(ec.SECP256R1())
    now = datetime.datetime.now(datetime.UTC)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(signer.subject).public_key(own.public_key())
    builder = builder.serial_number(1).not_valid_before(now).not_valid_after(now + datetime.timedelta(days=1))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(own.public_key()), critical=False)
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    builder = builder.add_extension(identifier, critical=False)
    pem = serialization.Encoding.PEM
    private = own.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return KeyPair(builder.sign(key, hashes.SHA256()).public_bytes(pem), private)


@pytest.mark.integration
async def test_only_an_allowed_proxy_can_name_the_user_in_headers(start, tmp_path):
    proxies, clients = make_ca("front-proxy"), make_ca("clients")
    (tmp_path / "proxies.crt").write_bytes(proxies.certificate)
    (tmp_path / "clients.crt").write_bytes(clients.certificate)
    files = {
        "client_ca_file": str(tmp_path / "clients.crt"),
        "requestheader_client_ca_file": str(tmp_path / "proxies.crt"),
    }
    server = await start(SECURE._replace(**files, requestheader_allowed_names=("front",)))
    headers = [("X-Remote-User", "ada"), ("X-Remote-Group", "dev"), ("X-Remote-Group", "ops"),
               ("X-Remote-Uid", "7"), ("X-Remote-Extra-Acme.com%2fproject", "x")]  # fmt: skip
    ca = server.credentials.ca
    front = trusting(ca, issue_client(proxies, "front"), tmp_path)
    assert (await whoami(server, context=front, headers=headers))[1] == {
        "username": "ada", "uid": "7", "groups": ["dev", "ops", "system:authenticated"],
        "extra": {"acme.com/project": ["x"]},
    }  # fmt: skip
    # The proxy's certificate does not authenticate the proxy itself as a user.
    master = trusting(ca, issue_client(proxies, "front", ["system:masters"]), tmp_path)
    assert (await whoami(server, context=master))[0] == 403
    # Headers from certificates with another name, or of an intermediate CA, are ignored.
    other = trusting(ca, issue_client(proxies, "other"), tmp_path)
    assert (await whoami(server, context=other, headers=headers))[0] == 403
    intermediate = issue_authority(proxies, "intermediate")
    issued = issue_client(intermediate, "front", ["system:masters"])
    chain = trusting(ca, KeyPair(issued.certificate + intermediate.certificate, issued.key), tmp_path)
    assert (await whoami(server, context=chain))[0] == 403
    assert (await whoami(server, context=chain, headers=headers))[0] == 403
    client = trusting(ca, issue_client(clients, "eve"), tmp_path)
    assert (await whoami(server, context=client, headers=headers))[1]["username"] == "eve"
    assert (await whoami(server, context=trusting(ca), headers=headers))[0] == 403
    path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication"
    _, obj = await call(server, ADMIN_USER, "GET", path)
    assert obj["data"]["requestheader-allowed-names"] == '["front"]'
    assert obj["data"]["requestheader-client-ca-file"].encode() == proxies.certificate


@pytest.mark.integration
async def test_clients_that_do_not_read_a_list_get_no_copies_of_it(secure, tmp_path):
    path, list_bytes = "/api/v1/namespaces/default/configmaps", 8_000_000
    for number in range(8):
        large = {"metadata": {"name": f"a{number}"}, "data": {"a": "x" * (list_bytes // 8)}}
        await call(secure, ADMIN_USER, "POST", path, large)
    credentials = secure.credentials
    context = trusting(credentials.ca, KeyPair(credentials.certificate, credentials.key), tmp_path)
    await call_over_socket(secure, "GET", path, context=context)  # encodes the chunks that readers share
    async with aiohttp.ClientSession(headers={"Accept-Encoding": "identity"}) as session:
        tracemalloc.start()
        try:
            unread = [await session.get(secure.url + path, ssl=context) for _ in range(3)]
            for response in unread:
                await response.content.readexactly(1000)
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        for response in unread:
            response.close()
    assert peak_bytes < list_bytes


async def test_tokens_have_the_configured_audiences_and_maximum_lifetime(start):
    access = SECURE._replace(api_audiences=("shop",), service_account_max_token_expiration_s=7200)
    server = await start(access)
    await call(server, ADMIN_USER, "POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "bot"}})
    _, response = await call(server, ADMIN_USER, "POST", TOKENS, token_request(expirationSeconds=86400))
    claims = jwt.decode(response["status"]["token"], options={"verify_signature": False})
    assert (claims["aud"], claims["exp"] - claims["iat"]) == (["shop"], 7200)


@pytest.mark.parametrize(("offered", "chosen"), [("X25519:P-384", "x25519"), ("P-384", "secp384r1")])
def test_the_server_takes_the_curve_of_the_client_whatever_the_host_prefers(offered: str, chosen: str):
    tls = ApiServerTls(AccessConfig(tls=True), "127.0.0.1")
    context = trusting(tls.identity.ca)
    context.set_groups(offered)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server, server_hostname="localhost")
    server = tls.context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()  # after one round trip
    assert client.group().lower() == chosen
