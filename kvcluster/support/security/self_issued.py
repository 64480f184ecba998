"""Verifies the issuer of a certificate that has the same subject as its CA, and no key identifiers.

Pepr generates such certificates for its webhooks. Go checks their signature, and accepts them. OpenSSL takes them for
self-signed, and never looks for their CA. This module does that one step; OpenSSL still does all other checks.

Where the rules of Go's crypto/x509 are complex, we reject: for a CA with name constraints, for example.
"""

from __future__ import annotations

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from kvcluster.support.security.trust import split_certificates
from kvcluster.support.timing import unpatched

MIN_RSA_BITS = 1024
"""The smallest key of a CA, as in Go and in the other connections (trust.py)."""

_UNREADABLE = (
    ValueError,
    TypeError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


def is_issued_by_bundle(certificate_der: bytes, ca_bundle: bytes) -> bool:
    """Returns whether a CA of the PEM bundle, which is valid now and may sign for servers, has signed the certificate."""
    for block in split_certificates(ca_bundle):
        try:
            certificate = x509.load_der_x509_certificate(certificate_der)
            authority = x509.load_pem_x509_certificate(block)
            certificate.verify_directly_issued_by(authority)
            is_weak = isinstance(certificate.signature_hash_algorithm, hashes.MD5 | hashes.SHA1)
            if not is_weak and _may_sign_for_servers(authority):
                return True
        except (InvalidSignature, *_UNREADABLE):
            continue
    return False


def _may_sign_for_servers(authority: x509.Certificate) -> bool:
    if not authority.not_valid_before_utc.timestamp() <= unpatched.time() <= authority.not_valid_after_utc.timestamp():
        return False
    key = authority.public_key()
    if isinstance(key, rsa.RSAPublicKey) and key.key_size < MIN_RSA_BITS:
        return False

    is_ca = False
    for extension in authority.extensions:
        value = extension.value
        if isinstance(value, x509.BasicConstraints):
            is_ca = value.ca
        elif isinstance(value, x509.KeyUsage):
            if not value.key_cert_sign:
                return False
        elif isinstance(value, x509.ExtendedKeyUsage):
            if ExtendedKeyUsageOID.SERVER_AUTH not in value:
                return False
        elif _is_unsupported(extension):
            return False
    return is_ca


def _is_unsupported(extension: x509.Extension[x509.ExtensionType]) -> bool:
    """Returns whether an extension of a CA may restrict it in a way that this module does not check."""
    if isinstance(extension.value, x509.NameConstraints):
        return True
    return extension.critical and not isinstance(extension.value, x509.SubjectAlternativeName)
