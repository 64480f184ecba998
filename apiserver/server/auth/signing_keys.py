"""The keys that sign and verify service account tokens.

One private key signs, and every public key verifies. Without key files, a key is generated for the first token and kept in
memory; a snapshot rotates it, so that a restore can tell the earlier tokens from the later ones.
`cryptography` is imported only when a key is needed. Source of the formats: RFC 7517 (JWK), OpenID Connect Discovery,
Kubernetes' service account issuer discovery.

Upstream: pkg/serviceaccount.
"""

# ruff: noqa: PLC0415 - cryptography and PyJWT are slow to load, and most test clusters sign no token

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Sequence
from typing import Any

from kvcluster.support.files.user_files import read_file

_PEM_BLOCK = re.compile(rb"-----BEGIN [A-Z0-9 ]+-----.*?-----END [A-Z0-9 ]+-----", re.DOTALL)
_CURVES = {
    "secp256r1": ("P-256", "ES256", 32),
    "secp384r1": ("P-384", "ES384", 48),
    "secp521r1": ("P-521", "ES512", 66),
}


class KeyFileError(ValueError):
    """A file has no usable key. The message names the file."""


class PublicKey:
    """A key that verifies tokens. `id` is a hash of the key in DER format, as in Kubernetes."""

    __slots__ = ("key", "id", "algorithm")

    def __init__(self, key: Any) -> None:
        """Raises KeyFileError if keys of this type cannot sign tokens."""
        from cryptography.hazmat.primitives import serialization

        self.key = key
        der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
        self.id = _base64url(hashlib.sha256(der).digest())
        self.algorithm = _algorithm(key)

    def jwk(self) -> dict[str, str]:
        numbers = self.key.public_numbers()
        common = {"use": "sig", "kid": self.id, "alg": self.algorithm}
        if self.algorithm == "RS256":
            return {**common, "kty": "RSA", "n": _number(numbers.n), "e": _number(numbers.e)}
        curve, _, size = _CURVES[self.key.curve.name]
        return {**common, "kty": "EC", "crv": curve, "x": _number(numbers.x, size), "y": _number(numbers.y, size)}


class SigningKeys:
    """The keys of a server.

    Args:
        signing_file: A file with a private key, in PEM.
        key_files: Files with further keys for verification, public or private.
    """

    def __init__(self, signing_file: str = "", key_files: Sequence[str] = ()) -> None:
        """Loads the key files. Raises KeyFileError."""
        self._private: Any = None
        self._verifying: list[PublicKey] = []
        self._is_generated = not signing_file and not key_files
        if not self._is_generated:
            self._private = _load_private(signing_file) if signing_file else None
            loaded = [key for file in key_files for key in _load_public(file)]
            own = [] if self._private is None else [PublicKey(self._private.public_key())]
            self._verifying = list({key.id: key for key in (*own, *loaded)}.values())

    def __repr__(self) -> str:
        return "SigningKeys(…)"

    @property
    def can_sign(self) -> bool:
        return self._is_generated or self._private is not None

    @property
    def public(self) -> list[PublicKey]:
        """The keys that verify tokens; the first one belongs to the private key. Generates that key if necessary."""
        if self._is_generated and self._private is None:
            from cryptography.hazmat.primitives.asymmetric import ec

            self._private = ec.generate_private_key(ec.SECP256R1())
            self._verifying.insert(0, PublicKey(self._private.public_key()))
        return self._verifying

    @property
    def is_empty(self) -> bool:
        """Whether there is no key yet, so that no token can be valid."""
        return not self._verifying

    def rotate(self) -> tuple[PublicKey, ...]:
        """Returns the keys that were generated so far. They still verify, but a new one signs. Keys from files stay."""
        if not self._is_generated:
            return ()
        self._private = None
        return tuple(self._verifying)

    def trust(self, keys: Sequence[PublicKey]) -> None:
        """Accepts the tokens of these keys too."""
        self._verifying += keys

    def sign(self, claims: dict[str, Any]) -> str:
        import jwt

        key = self.public[0]
        private_key = jwt.Key.load(self._private, key.algorithm)
        return jwt.encode(claims, private_key, algorithm=key.algorithm, headers={"kid": key.id, "typ": None})


def _read(path: str) -> bytes:
    try:
        return read_file(path)
    except OSError as error:
        raise KeyFileError(f"cannot read the key file {path}: {error.strerror}") from error


def _load_private(path: str) -> Any:
    from cryptography.hazmat.primitives import serialization

    try:
        key = serialization.load_pem_private_key(_read(path), None)
    except (ValueError, TypeError) as error:
        raise KeyFileError(f"{path}: not a private key in PEM") from error
    _algorithm(key.public_key())
    return key


def _load_public(path: str) -> list[PublicKey]:
    from cryptography import x509
    from cryptography.hazmat.primitives import serialization

    keys: list[PublicKey] = []
    for block in _PEM_BLOCK.findall(_read(path)):
        try:
            if b"PRIVATE KEY" in block:
                key: Any = serialization.load_pem_private_key(block, None)
                keys.append(PublicKey(key.public_key()))
            elif b"CERTIFICATE" in block:
                keys.append(PublicKey(x509.load_pem_x509_certificate(block).public_key()))
            else:
                keys.append(PublicKey(serialization.load_pem_public_key(block)))
        except (ValueError, TypeError) as error:
            raise KeyFileError(f"{path}: {error}") from error
    if not keys:
        raise KeyFileError(f"{path}: no public or private key in PEM")
    return keys


def _algorithm(key: Any) -> str:
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    if isinstance(key, rsa.RSAPublicKey):
        return "RS256"
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES:
        return _CURVES[key.curve.name][1]
    raise KeyFileError("service-account tokens are signed with RSA or with elliptic curves P-256, P-384, P-521")


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data, padded=False).decode()


def _number(value: int, size: int = 0) -> str:
    return _base64url(value.to_bytes(size or (value.bit_length() + 7) // 8, "big"))
