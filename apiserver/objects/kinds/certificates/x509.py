"""Parses and creates the PEM blocks, X.509 certificates and PKCS #10 requests that API objects contain.

Import this module lazily: it loads `cryptography`, which takes longer than loading all kinds.

Upstream: Go's encoding/pem, crypto/x509 and crypto/tls.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable
from typing import Any, NamedTuple

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_der_private_key
from cryptography.x509 import (
    BasicConstraints,
    Certificate,
    CertificateSigningRequest,
    CertificateSigningRequestBuilder,
    ExtensionNotFound,
    Name,
    load_der_x509_certificate,
    load_der_x509_csr,
)

CERTIFICATE, _PRIVATE_KEY = "CERTIFICATE", "PRIVATE KEY"
_BLOCK = re.compile(r"-----BEGIN ([^-\n]*)-----[ \t]*\r?\n(.*?)-----END \1-----", re.DOTALL)


class PemBlock(NamedTuple):
    kind: str
    has_headers: bool
    content: bytes


def pem_blocks(pem: str) -> list[PemBlock]:
    """Parses PEM blocks. Skips anything between them, and blocks without valid base64."""
    blocks = []
    for kind, body in _BLOCK.findall(pem):
        lines = body.split("\n")
        encoded = [line.strip() for line in lines if ":" not in line]
        try:
            blocks.append(PemBlock(kind, len(encoded) < len(lines), b64decode("".join(encoded), validate=True)))
        except ValueError:
            continue
    return blocks


def encode_certificates(certificates: Iterable[bytes]) -> bytes:
    """Returns DER certificates as PEM blocks."""
    lines = []
    for certificate in certificates:
        encoded = b64encode(certificate).decode()
        lines.append(f"-----BEGIN {CERTIFICATE}-----\n")
        lines += [f"{encoded[start : start + 64]}\n" for start in range(0, len(encoded), 64)]
        lines.append(f"-----END {CERTIFICATE}-----\n")
    return "".join(lines).encode()


def generate_stub_request(kind: str) -> tuple[bytes, bytes]:
    """Returns a new private key in PEM, and a PKCS #10 request in DER that has nothing but its public key.

    `kind` is the keyType of a podCertificate projection, such as "ECDSAP256".
    """
    key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey
    if kind == "ED25519":
        key = ed25519.Ed25519PrivateKey.generate()
    elif kind.startswith("RSA"):
        key = rsa.generate_private_key(65537, int(kind.removeprefix("RSA")))
    else:
        curves = {"ECDSAP256": ec.SECP256R1(), "ECDSAP384": ec.SECP384R1(), "ECDSAP521": ec.SECP521R1()}
        key = ec.generate_private_key(curves[kind])
    request = CertificateSigningRequestBuilder(Name([])).sign(key, None if kind == "ED25519" else SHA256())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()), request.public_bytes(Encoding.DER)


def parse_der_certificate(content: bytes) -> Certificate | None:
    """Parses a DER certificate. Returns None if it is invalid."""
    try:
        return load_der_x509_certificate(content)
    except ValueError:
        return None


def parse_der_csr(content: bytes) -> CertificateSigningRequest | None:
    """Parses a DER certificate request. Returns None if it is invalid."""
    try:
        return load_der_x509_csr(content)
    except ValueError:
        return None


def is_ca(certificate: Certificate) -> bool:
    """Returns whether the certificate is that of a certificate authority (CA)."""
    try:
        return certificate.extensions.get_extension_for_class(BasicConstraints).value.ca
    except ExtensionNotFound, ValueError:
        return False


def public_key_or_none(source: Certificate | CertificateSigningRequest) -> Any:
    """Returns the public key, or None if its type is unsupported or its content is invalid."""
    try:
        return source.public_key()
    except UnsupportedAlgorithm, ValueError:
        return None


def is_readable(request: CertificateSigningRequest) -> bool:
    """Returns whether the key and the subject of a request can be parsed."""
    try:
        return request.subject is not None and public_key_or_none(request) is not None
    except TypeError, ValueError:
        return False


def key_type(key: Any) -> tuple[str, str]:
    """Returns a key's algorithm and parameter: ("RSA", "3072"), ("ECDSA", "secp256r1") or ("Ed25519", "").

    For any other key it returns ("", "").
    """
    if isinstance(key, rsa.RSAPublicKey):
        return "RSA", str(key.key_size)
    if isinstance(key, ec.EllipticCurvePublicKey):
        return "ECDSA", key.curve.name
    return ("Ed25519" if isinstance(key, ed25519.Ed25519PublicKey) else ""), ""


def key_pair_error(certificates: str, key: str) -> str:
    """Returns the error of Go's crypto/tls for a PEM certificate and key, or "" if they are a valid key pair."""
    blocks, keys = pem_blocks(certificates), pem_blocks(key)
    leaf = next((block for block in blocks if block.kind == CERTIFICATE), None)
    private = next((block for block in keys if block.kind.endswith(_PRIVATE_KEY)), None)
    if leaf is None:
        return _missing_block(blocks, "certificate", f'"{CERTIFICATE}" PEM block')
    if private is None:
        return _missing_block(keys, "key", f'PEM block with type ending in "{_PRIVATE_KEY}"')
    certificate = parse_der_certificate(leaf.content)
    if certificate is None:
        return "x509: malformed certificate"
    try:
        public = load_der_private_key(private.content, None).public_key()
    except TypeError, UnsupportedAlgorithm, ValueError:
        return "tls: failed to parse private key"
    return "" if public == public_key_or_none(certificate) else "tls: private key does not match public key"


def _missing_block(blocks: list[PemBlock], source: str, wanted: str) -> str:
    kinds = [block.kind for block in blocks]
    if not kinds:
        return f"tls: failed to find any PEM data in {source} input"
    if source == "key" and kinds == [CERTIFICATE]:
        return "tls: found a certificate rather than a key in the PEM for the private key"
    if source == "certificate" and len(kinds) == 1 and kinds[0].endswith(_PRIVATE_KEY):
        hint = "did find a private key; PEM inputs may have been switched"
        return f"tls: failed to find certificate PEM data in certificate input, but {hint}"
    skipped = f"after skipping PEM blocks of the following types: [{' '.join(kinds)}]"
    return f"tls: failed to find {wanted} in {source} input {skipped}"
