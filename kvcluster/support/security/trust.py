"""TLS client contexts that verify certificates like Go's crypto/x509. Every TLS client here uses them.

Python's defaults differ from Go's:

| | Go, and this module | `ssl` |
|---|---|---|
| an intermediate or leaf certificate in the CA bundle | is a trust anchor | is one only with `create_default_context` |
| a CA without key usage or key identifiers | is accepted | is rejected by `create_default_context` |
| a server that is named only by its Common Name | is rejected | is accepted |
| an RSA key of 1,024 bits | is accepted | is rejected |
| a block of the bundle that is not a certificate | is skipped | is an error |

Upstream: client-go's transport (TLSConfigFor).
"""

from __future__ import annotations

import os
import re
import ssl
import tempfile
from typing import Any

_PEM_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


class _ClientContext(ssl.SSLContext):
    """A context that can verify a name other than the host in the URL, like `ServerName` of Go's tls.Config."""

    server_name = ""
    has_certificate = False
    """Whether the client has a certificate to present."""

    def load_cert_chain(self, *arguments: Any, **options: Any) -> None:
        super().load_cert_chain(*arguments, **options)
        self.has_certificate = True

    def wrap_bio(  # type: ignore[override]
        self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *, server_hostname: str | None = None, **options: Any
    ) -> ssl.SSLObject:
        return super().wrap_bio(incoming, outgoing, server_hostname=self.server_name or server_hostname, **options)


def build_client_context(ca_bundle: bytes = b"", *, verifies: bool = True, server_name: str = "") -> ssl.SSLContext:
    """Builds the TLS context of an asyncio client.

    Args:
        ca_bundle: The certificates to trust, in PEM. If it is empty, the CAs of the operating system are trusted.
        verifies: False accepts every server, like `InsecureSkipVerify`.
        server_name: The name that the server's certificate must have. The default is the host of each connection.

    Raises:
        ValueError: The bundle is not empty and contains no certificate.
    """
    context = _ClientContext(ssl.PROTOCOL_TLS_CLIENT)
    context.server_name = server_name
    context.hostname_checks_common_name = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.set_ciphers(":".join([*(cipher["name"] for cipher in context.get_ciphers()), "@SECLEVEL=1"]))
    if ca_bundle:
        load_ca_bundle(context, ca_bundle)
    elif verifies:
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.load_default_certs()
    if not verifies:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def load_ca_bundle(context: ssl.SSLContext, ca_bundle: bytes) -> None:
    """Makes every certificate of a PEM bundle a trust anchor of a client or a server, like Go's `AppendCertsFromPEM`.

    Raises:
        ValueError: The bundle contains no certificate.
    """
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    loaded = 0
    for block in split_certificates(ca_bundle):
        try:
            context.load_verify_locations(cadata=block.decode("ascii"))
        except ssl.SSLError, UnicodeDecodeError:
            continue
        loaded += 1
    if not loaded:
        raise ValueError("unable to parse bytes as PEM block")


def split_certificates(bundle: bytes) -> list[bytes]:
    """Returns the CERTIFICATE blocks of a PEM file, without comments and private keys."""
    return [block + b"\n" for block in _PEM_CERTIFICATE.findall(bundle)]


def load_certificate(context: ssl.SSLContext, certificate_and_key: bytes) -> None:
    """Makes a client or a server present a certificate. The argument has the certificate and its private key, in PEM.

    Raises:
        ssl.SSLError: They cannot be parsed, or do not match.
    """
    handle, name = tempfile.mkstemp(suffix=".pem")  # `ssl` only reads files. This one has mode 0600.
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(certificate_and_key)
        context.load_cert_chain(name, password=b"")  # without a password, OpenSSL would prompt for one
    finally:
        os.unlink(name)
