"""During a rotation, a caBundle has an old and a new CA of the same name. kube-apiserver 1.34.3 accepts both."""

from __future__ import annotations

import asyncio
import base64
import ssl
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from apiserver.server.upstreams.connecting import connect, tls_context
from apiserver.server.upstreams.services import Upstream

Pair = tuple[x509.Certificate, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey]


def make_pair(name: str, authority: Pair | None = None, *, is_rsa: bool = False) -> Pair:
    """Returns a certificate without key identifiers, and its key. Without an authority, it is a CA."""
    key = rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(authority[0].subject if authority else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - timedelta(days=1))
        .not_valid_after(datetime.now(UTC) + timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=authority is None, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
    )
    return builder.sign(authority[1] if authority else key, hashes.SHA256()), key


@pytest.mark.parametrize(
    ("signer", "name", "is_rsa", "error"),
    [
        ("old", "localhost", False, ""),
        ("new", "localhost", False, ""),
        ("new", "localhost", True, ""),
        ("new", "other", False, "certificate is not valid for localhost"),
        ("stranger", "localhost", False, "certificate signed by unknown authority"),
    ],
)
async def test_a_bundle_with_two_authorities_of_one_name(tmp_path, signer, name, is_rsa, error):
    authorities = {which: make_pair("ca", is_rsa=is_rsa) for which in ("old", "new", "stranger")}
    bundle = b"".join(authorities[which][0].public_bytes(Encoding.PEM) for which in ("old", "new"))
    certificate, key = make_pair(name, authorities[signer])
    file = tmp_path / "pair.pem"
    file.write_bytes(
        certificate.public_bytes(Encoding.PEM) + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(file)

    async with await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=serving) as server:
        upstream = Upstream(f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}", server_name="localhost")
        connecting = connect(upstream, tls_context(base64.b64encode(bundle).decode()), asyncio.Protocol)
        if error:
            with pytest.raises(ConnectionError, match=error):
                await connecting
        else:
            transport, _ = await connecting
            transport.abort()
