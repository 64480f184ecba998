"""The certificates that the project creates: strict clients accept them, and keys have the form that their readers expect."""

from __future__ import annotations

import base64
import ssl
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa

from apiserver import LocalCluster
from kvcluster.support.security.pki import (
    KeyPair,
    choose_server_name,
    issue_client,
    issue_serving,
    load_pair,
    make_ca,
    make_kubeconfig_key,
    parse_request,
    sign_request,
    write_pair,
)

AUTHORITY = make_ca()
PEM = serialization.Encoding.PEM


def signed_request() -> KeyPair:
    """A client certificate for a certificate signing request, as the controllers sign it."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "ada")])
    request = x509.CertificateSigningRequestBuilder().subject_name(name).sign(key, hashes.SHA256()).public_bytes(PEM)
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return KeyPair(sign_request(AUTHORITY, parse_request(request), ["client auth"], 86_400.0), private)


def strict_context(protocol: int, own: KeyPair, directory: Path) -> ssl.SSLContext:
    """A context that demands a certificate of AUTHORITY, and checks it as Python does by default."""
    context = ssl.SSLContext(protocol)
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_verify_locations(cadata=AUTHORITY.certificate.decode())
    write_pair(directory, "own", own)
    context.load_cert_chain(directory / "own.crt", directory / "own.key")
    return context


@pytest.mark.parametrize(
    "client",
    [issue_client(AUTHORITY, "ada"), issue_client(AUTHORITY, "ada", key=make_kubeconfig_key()), signed_request()],
    ids=["client", "kubeconfig", "signed request"],
)
def test_strict_servers_and_clients_accept_the_certificates(client: KeyPair, tmp_path: Path):
    """Both sides shake hands in memory."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    serving = strict_context(ssl.PROTOCOL_TLS_SERVER, issue_serving(AUTHORITY, ["localhost"]), tmp_path)
    asking = strict_context(ssl.PROTOCOL_TLS_CLIENT, client, tmp_path)
    server = serving.wrap_bio(to_server, to_client, server_side=True)
    waiting = [asking.wrap_bio(to_client, to_server, server_hostname="localhost"), server]
    while waiting:
        side = waiting.pop(0)
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            waiting.append(side)
    assert server.getpeercert()["subject"] == ((("commonName", "ada"),),)


@pytest.mark.integration
def test_keys_in_kubeconfigs_are_rsa_keys():
    """fabric8, the client of most Java applications, takes every key for an RSA key."""
    with LocalCluster(nodes=0, scheduler=None, controllers=(), tls=True) as cluster:
        for kubeconfig in (cluster.kubeconfig(), cluster.kubeconfig("ada")):
            user = kubeconfig["users"][0]["user"]
            pair = KeyPair(*(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
            assert isinstance(load_pair(pair)[1], rsa.RSAPrivateKey)
            assert pair.key.startswith(b"-----BEGIN PRIVATE KEY-----"), "not PKCS #8, which Java reads itself"


@pytest.mark.parametrize("key", [ed25519.Ed25519PrivateKey.generate(), ed448.Ed448PrivateKey.generate()])
def test_a_ca_with_an_eddsa_key_issues_certificates(key):
    like, _ = load_pair(AUTHORITY)
    validity = like.not_valid_before_utc, like.not_valid_after_utc
    ca = x509.CertificateBuilder(like.subject, like.subject, key.public_key(), 1, *validity).sign(key, None)
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    issued, _ = load_pair(issue_serving(KeyPair(ca.public_bytes(PEM), private), ["localhost"]))
    issued.verify_directly_issued_by(ca)


@pytest.mark.parametrize(
    ("names", "host", "chosen"),
    [
        (["localhost", "127.0.0.1"], "127.0.0.1", ""),
        (["192.0.2.1", "localhost"], "127.0.0.1", "localhost"),
        (["192.0.2.1"], "127.0.0.1", "192.0.2.1"),
        (["*.example.com"], "api.example.com", ""),
        (["*.example.com"], "127.0.0.1", "kubernetes.example.com"),
    ],
)
def test_a_server_name_is_chosen_if_the_certificate_does_not_name_the_host(names, host, chosen):
    assert choose_server_name(issue_serving(AUTHORITY, names).certificate, host) == chosen
