"""Parses the two documents of an OIDC issuer: its discovery document and its JSON Web Key Set (RFC 7517).

A key that is malformed or of an unknown type invalidates the whole set. A well-formed key that cannot verify an ID token
is skipped: a private or symmetric key, an Ed25519 key, or an RSA key with unusable numbers.

The fields of a document ignore case and may be repeated, as in Go's encoding/json. Neither is true of the fields of a key.

Upstream: coreos/go-oidc 2.3, and jwk.go in go-jose 2.6.
"""

from __future__ import annotations

import json
from base64 import b64decode
from binascii import unhexlify
from collections.abc import Iterator
from typing import Any, NamedTuple, NoReturn

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from apiserver.objects.meta import decode_base64url
from apiserver.server.auth.id_tokens import CURVE_ALGORITHMS, RSA_ALGORITHMS, IssuerKey

MIN_RSA_BITS = 1024
"""Go's crypto/rsa verifies nothing with a shorter modulus."""
MAX_RSA_EXPONENT = 2**31 - 1
"""Go's crypto/rsa verifies nothing with a larger exponent."""

_CURVES = {"P-256": ec.SECP256R1(), "P-384": ec.SECP384R1(), "P-521": ec.SECP521R1()}
_ED25519_BYTES = 32
_DISCOVERY_URLS = ("issuer", "jwks_uri", "authorization_endpoint", "token_endpoint", "userinfo_endpoint")
_TEXT_FIELDS = ("kty", "kid", "crv", "use", "alg", "x5t", "x5t#S256")
_BINARY_FIELDS = ("k", "x", "y", "n", "e", "d", "p", "q", "dp", "dq", "qi")


class Discovery(NamedTuple):
    """The URLs in a discovery document. A missing one is ""."""

    issuer: str
    keys_url: str


def parse_discovery(body: bytes) -> Discovery:
    """Parses a discovery document. Raises ValueError, also for the wrong type in an unused field that go-oidc knows."""
    urls = dict.fromkeys(_DISCOVERY_URLS, "")
    for name, value in _read_document(body):
        if name in urls and value is not None:
            urls[name] = _read(value, str, name)
        elif name == "id_token_signing_alg_values_supported":
            for algorithm in _read(value, list, name):
                _read(algorithm, str, name)
    return Discovery(urls["issuer"], urls["jwks_uri"])


def parse_keys(body: bytes) -> list[IssuerKey]:
    """Returns the keys of a set that can verify ID tokens, whatever their `alg` and `use`. Raises ValueError."""
    keys: list[IssuerKey | None] = []
    try:
        for name, value in _read_document(body):
            if name == "keys":
                keys = [_parse_key(entry) for entry in _read(value, list, name)]
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise ValueError(f"failed to decode keys: {error}") from None
    return [key for key in keys if key is not None]


# Keys -----------------------------------------------------------------------------------------------------------------


def _parse_key(entry: object) -> IssuerKey | None:
    """Returns a key, or None if it is to be skipped. Raises ValueError."""
    pairs = _read(entry, tuple, "a key")
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise ValueError("a key has a duplicate field")
    texts = {name: _read(fields.get(name), str, name) for name in _TEXT_FIELDS}
    parts = {}
    for name in _BINARY_FIELDS:
        if fields.get(name) is not None:
            parts[name] = decode_base64url(_read(fields[name], str, name))
    _read(fields.get("x5u"), tuple, "x5u")  # go-jose expects Go's struct for a URL, and so rejects the RFC's string

    key_type, curve = texts["kty"], texts["crv"]
    key: object = None
    algorithms: tuple[str, ...] = ()
    if key_type == "RSA":
        key = rsa_key = _parse_rsa_key(parts)
        if rsa_key is not None and rsa_key.key_size >= MIN_RSA_BITS and rsa_key.public_numbers().e <= MAX_RSA_EXPONENT:
            algorithms = RSA_ALGORITHMS
    elif key_type == "EC" and curve in _CURVES:
        key = _parse_ec_key(parts, _CURVES[curve])
        algorithms = (CURVE_ALGORITHMS[curve],)
    elif key_type == "OKP" and curve == "Ed25519":
        point = _require(parts, "x")[:_ED25519_BYTES].ljust(_ED25519_BYTES, b"\0")
        key = ed25519.Ed25519PublicKey.from_public_bytes(point)
    elif key_type == "oct":
        _require(parts, "k")
    else:
        raise ValueError(f"unknown key type {key_type!r:.50} or curve {curve!r:.50}")

    chain = [_parse_certificate(encoded) for encoded in _read(fields.get("x5c"), list, "x5c")]
    if chain and chain[0].public_key() != key:
        raise ValueError("the certificate in x5c is for another key")
    _check_thumbprint(texts["x5t"], hashes.SHA1(), chain)
    _check_thumbprint(texts["x5t#S256"], hashes.SHA256(), chain)

    is_private = "d" in parts
    if is_private or not algorithms:
        return None
    return IssuerKey(texts["kid"], algorithms, key)


def _parse_rsa_key(parts: dict[str, bytes]) -> rsa.RSAPublicKey | None:
    """Returns the public key, or None if its numbers are unusable. Only a private key must have valid numbers."""
    modulus = int.from_bytes(_require(parts, "n"))
    exponent = int.from_bytes(_require(parts, "e")[-8:])  # go-jose converts it to int64
    if "d" in parts:
        private_exponent, p, q = (int.from_bytes(_require(parts, name)) for name in ("d", "p", "q"))
        if p * q != modulus or any(prime < 2 or exponent * private_exponent % (prime - 1) != 1 for prime in (p, q)):
            raise ValueError("the numbers of a private RSA key are inconsistent")
        if parts.keys() >= {"dp", "dq", "qi"}:  # otherwise Go computes all three
            dp, dq, qi = (int.from_bytes(parts[name]) for name in ("dp", "dq", "qi"))
            if dp != private_exponent % (p - 1) or dq != private_exponent % (q - 1) or qi * q % p != 1:
                raise ValueError("the precomputed numbers of a private RSA key are inconsistent")
    try:
        return rsa.RSAPublicNumbers(exponent, modulus).public_key()
    except ValueError:
        return None


def _parse_ec_key(parts: dict[str, bytes], curve: ec.EllipticCurve) -> ec.EllipticCurvePublicKey:
    size_bytes = (curve.key_size + 7) // 8
    for name in ("x", "y", "d"):
        if name in parts and len(parts[name]) != size_bytes:
            raise ValueError(f"{name} of an EC key must have {size_bytes} bytes")
    uncompressed_point = b"\x04" + _require(parts, "x") + _require(parts, "y")
    return ec.EllipticCurvePublicKey.from_encoded_point(curve, uncompressed_point)


def _require(parts: dict[str, bytes], name: str) -> bytes:
    if name not in parts:
        raise ValueError(f"a key lacks the field {name}")
    return parts[name]


def _parse_certificate(encoded: object) -> x509.Certificate:
    text = _read(encoded, str, "x5c").replace("\r", "").replace("\n", "")
    return x509.load_der_x509_certificate(b64decode(text, validate=True))


def _check_thumbprint(encoded: str, algorithm: hashes.HashAlgorithm, chain: list[x509.Certificate]) -> None:
    digest = decode_base64url(encoded)
    if not digest:
        return
    if len(digest) == 2 * algorithm.digest_size:  # some issuers encode the hexadecimal form
        digest = unhexlify(digest)
    if len(digest) != algorithm.digest_size:
        raise ValueError(f"a {algorithm.name} thumbprint must have {algorithm.digest_size} bytes")
    if chain and digest != chain[0].fingerprint(algorithm):
        raise ValueError(f"a {algorithm.name} thumbprint does not match the certificate in x5c")


# JSON -----------------------------------------------------------------------------------------------------------------


def _read_document(body: bytes) -> Iterator[tuple[str, object]]:
    """Yields the fields with their names in lower case. Objects are tuples of pairs, which keep duplicates."""
    # Unlike orjson, Go accepts invalid UTF-8, and numbers of any size in the fields that it skips.
    text = body.decode(errors="replace")
    try:
        document = json.loads(text, object_pairs_hook=tuple, parse_int=float, parse_constant=_reject_constant)
    except RecursionError:
        raise ValueError("the document is nested too deeply") from None
    for name, value in _read(document, tuple, "the document"):
        folded = name.casefold()
        if len(folded) == len(name):  # Go never folds one letter into two
            yield folded, value


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


def _read(value: object, expected: type, name: str) -> Any:
    """Returns a value of the expected type, which is empty for null. Raises ValueError."""
    if value is None:
        return expected()
    if not isinstance(value, expected):
        raise ValueError(f"{name} has the wrong JSON type")
    return value
