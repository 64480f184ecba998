"""A certificate with the subject of its CA and without key identifiers is accepted, but only if it is valid in every respect."""

from __future__ import annotations

import asyncio
import base64
import json
import ssl
from collections.abc import Sequence
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID

from apiserver.server.admission.webhooks import CallError
from apiserver.server.configuration.webhook_calls import WebhookClient
from apiserver.server.upstreams import Egress, Upstream, tls_context
from apiserver.server.upstreams.connecting import connect
from kvcluster.support.kubeconfig import load_kubeconfig
from kvcluster.support.security.trust import load_certificate
from tests.helpers.waiting import WAIT_S

NAME = "hook.shop.svc"
CA_KEY, SERVER_KEY, OTHER_KEY = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
IS_CA = x509.BasicConstraints(ca=True, path_length=None)
HAS_NAME = x509.SubjectAlternativeName([x509.DNSName(NAME)])
FOR_CLIENTS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
ONLY_SIGNATURES = x509.KeyUsage(True, *[False] * 8)
OTHER_NAMES = x509.NameConstraints([x509.DNSName("example.com")], None)
UNKNOWN = "signed by unknown authority"


def issue(key: Any, signer: Any, extensions: Sequence[x509.ExtensionType], days: int) -> bytes:
    """Returns a certificate with an empty subject and issuer, which expires in `days`."""
    now, empty = datetime.now(UTC), x509.Name([])
    builder = x509.CertificateBuilder(
        empty, empty, key.public_key(), x509.random_serial_number(), now - timedelta(days=9), now + timedelta(days=days)
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(signer, hashes.SHA256()).public_bytes(Encoding.PEM)


async def call(
    *,
    signer: Any = CA_KEY,
    extensions: Sequence[x509.ExtensionType] = (HAS_NAME,),
    days: int = 1,
    ca_extensions: Sequence[x509.ExtensionType] = (IS_CA,),
    ca_days: int = 1,
) -> None:
    """Connects to a server with such a certificate."""
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    key = SERVER_KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    load_certificate(serving, issue(SERVER_KEY, signer, extensions, days) + key)
    bundle = base64.b64encode(issue(CA_KEY, CA_KEY, ca_extensions, ca_days)).decode()
    async with await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=serving) as server:
        upstream = Upstream(f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}", NAME)
        transport, _ = await connect(upstream, tls_context(bundle), asyncio.Protocol)
        transport.abort()


async def test_a_certificate_that_the_ca_has_signed_is_accepted():
    await call()


@pytest.mark.parametrize(
    ("signer", "server_name", "error"), [(CA_KEY, NAME, ""), (CA_KEY, "other", "not valid"), (OTHER_KEY, NAME, UNKNOWN)]
)
async def test_the_kubeconfig_of_a_webhook_has_the_same_rule(tmp_path, signer: Any, server_name: str, error: str):
    async def respond(request: web.BaseRequest) -> web.Response:
        return web.json_response({})

    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    key = SERVER_KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    load_certificate(serving, issue(SERVER_KEY, signer, [HAS_NAME], 1) + key)
    server = RawTestServer(respond)
    await server.start_server(ssl=serving)
    url = f"https://127.0.0.1:{server.port}"
    (tmp_path / "ca.crt").write_bytes(issue(CA_KEY, CA_KEY, [IS_CA], 1))
    cluster = {"server": url, "certificate-authority": "ca.crt", "tls-server-name": server_name}
    (tmp_path / "config").write_text(json.dumps({"clusters": [{"cluster": cluster}], "users": [{"user": {}}]}))
    client = WebhookClient(Egress(), kubeconfig=load_kubeconfig(tmp_path / "config"))
    try:
        with pytest.raises(CallError, match=error) if error else nullcontext():
            assert await client({"url": url}, {}, WAIT_S) == {}
    finally:
        await client.close()
        await server.close()


@pytest.mark.integration
@pytest.mark.parametrize(
    ("options", "message"),
    [
        pytest.param({"signer": SERVER_KEY}, UNKNOWN, id="self-signed"),
        pytest.param({"signer": OTHER_KEY}, UNKNOWN, id="another CA"),
        pytest.param({"days": -1}, "has expired", id="expired"),
        pytest.param(
            {"extensions": [x509.SubjectAlternativeName([x509.DNSName("a")])]}, "not valid for", id="another name"
        ),
        pytest.param({"extensions": [HAS_NAME, FOR_CLIENTS]}, "failed to verify", id="for clients"),
        pytest.param({"ca_days": -1}, UNKNOWN, id="expired CA"),
        pytest.param({"ca_extensions": [x509.BasicConstraints(False, None)]}, UNKNOWN, id="no CA"),
        pytest.param({"ca_extensions": [IS_CA, ONLY_SIGNATURES]}, UNKNOWN, id="CA may not sign"),
        pytest.param({"ca_extensions": [IS_CA, FOR_CLIENTS]}, UNKNOWN, id="CA for clients"),
        pytest.param({"ca_extensions": [IS_CA, OTHER_NAMES]}, UNKNOWN, id="CA for other names"),
    ],
)
async def test_every_other_check_remains(options: dict[str, Any], message: str):
    with pytest.raises(ConnectionError, match=message):
        await call(**options)
