"""A user's test suite that must cause no warning. tools/dist_smoke.py runs it on the installed wheel, with `-W error`.

It covers the features that call the most into dependencies: tokens, TLS, CRDs and both fixtures. It needs no plugin of pytest.
"""

import asyncio
import ssl
import time
from pathlib import Path

import jwt
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography.hazmat.primitives.asymmetric import rsa

from apiserver import AccessConfig, AsyncLocalCluster
from apiserver.errors import StatusError
from kvcluster import Cluster, ServerConfig, TlsFiles
from kvcluster.client import TlsConfig
from kvcluster.client.sync import connect
from kvcluster.support.security.pki import issue_serving, make_ca, write_pair

SITE_SCHEMA = {
    "type": "object",
    "properties": {
        "spec": {
            "type": "object",
            "properties": {
                "host": {"type": "string", "pattern": "^[a-z.]+$"},
                "port": {"type": "integer", "default": 80},
            },
            "x-kubernetes-validations": [{"rule": "self.host.matches('[.]com$')", "message": "only .com"}],
        }
    },
}
SITE_CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "sites.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Site", "plural": "sites"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": SITE_SCHEMA}}],
    },
}


def build_review(token: str) -> dict:
    return {
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenReview",
        "metadata": {"name": "a"},
        "spec": {"token": token},
    }


def build_site(name: str, host: str) -> dict:
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": name}, "spec": {"host": host}}


@pytest.fixture
def pki(tmp_path: Path) -> Path:
    """A directory with the pairs `ca` and `server`, and an HMAC secret in `secret.key`."""
    authority = make_ca()
    write_pair(tmp_path, "ca", authority)
    write_pair(tmp_path, "server", issue_serving(authority, ["127.0.0.1"]))
    (tmp_path / "secret.key").write_text("k" * 32)
    return tmp_path


@pytest.mark.kube(tls=True, authorization="RBAC")
def test_service_account_tokens(kube):
    kube.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "app"}})
    with kube.env(service_account="default/app", optional=True):
        token = kube.kubeconfig()["users"][0]["user"]["token"]
    (review,) = kube.create(build_review(token))
    assert review["status"]["user"]["username"] == "system:serviceaccount:default:app"


def test_id_tokens(pki: Path):
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    public_jwk = jwt.get_algorithm_by_name("RS256").to_jwk(key.public_key(), as_dict=True)
    tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls_context.load_cert_chain(pki / "server.crt", pki / "server.key")

    async def serve_issuer(request: web.BaseRequest) -> web.Response:
        if request.path == "/keys":
            return web.json_response({"keys": [public_jwk]})
        url = f"https://{request.host}"
        return web.json_response({"issuer": url, "jwks_uri": f"{url}/keys"})

    async def review_token() -> dict:
        issuer = RawTestServer(serve_issuer)
        await issuer.start_server(ssl=tls_context)
        url = f"https://127.0.0.1:{issuer.port}"
        access = AccessConfig(
            oidc_issuer_url=url, oidc_client_id="kubernetes", oidc_ca_file=str(pki / "ca.crt"), oidc_username_prefix="-"
        )
        claims = {"iss": url, "aud": "kubernetes", "sub": "ada", "exp": int(time.time()) + 3600}
        token = jwt.encode(claims, jwt.Key.load(key, "RS256"), "RS256")
        try:
            async with AsyncLocalCluster(nodes=0, tls=True, access=access) as kube:
                # The server discovers the issuer in the background. The script that runs this suite has a timeout.
                while True:
                    (review,) = await kube.create(build_review(token))
                    if "not initialized" not in review["status"].get("error", ""):
                        return review
                    await asyncio.sleep(0.1)
        finally:
            await issuer.close()

    assert asyncio.run(review_token())["status"]["user"]["username"] == "ada"


def test_custom_resources(kube):
    kube.apply(SITE_CRD)
    (site,) = kube.create(build_site("blog", "example.com"))
    assert site["spec"]["port"] == 80
    with pytest.raises(StatusError, match="only .com"):
        kube.create(build_site("shop", "example.org"))


@pytest.mark.etcd(members=3)
def test_the_store(etcd):
    with connect(etcd.urls) as client:
        client.put(b"greeting", b"hello")
    assert etcd.get("greeting") == "hello"


@pytest.mark.parametrize(("algorithm", "key_file"), [("ES256", "ca.key"), ("HS256", "secret.key")])
def test_tokens_of_the_store_over_tls(pki: Path, algorithm: str, key_file: str):
    server = ServerConfig(
        auth_token=f"jwt,sign-method={algorithm},priv-key={pki / key_file}",
        bcrypt_cost=4,
        client_tls=TlsFiles(cert_file=str(pki / "server.crt"), key_file=str(pki / "server.key")),
    )
    tls = TlsConfig(ca_file=str(pki / "ca.crt"))
    with Cluster(server=server) as etcd:
        assert etcd.url.startswith("https://")
        with connect(etcd.url, tls=tls) as client:
            client.user_add("root", "secret")
            client.user_grant_role("root", "root")
            client.auth_enable()
        with connect(etcd.url, tls=tls, user="root", password="secret") as client:
            client.put(b"greeting", b"hello")
