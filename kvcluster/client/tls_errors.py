"""Explains why a TLS connection to a server could not be established, in one sentence."""

from __future__ import annotations

import ssl
from typing import Any

from kvcluster.client.endpoints import Endpoint

_UNKNOWN_ISSUER = (2, 7, 18, 19, 20, 21)
"""OpenSSL's X509_V_ERR codes for a certificate that no trusted CA has signed."""
_NAME_MISMATCH = (62, 64)
_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG")
_CERTIFICATE_ALERTS = ("CERTIFICATE", "UNKNOWN_CA")


def explain_handshake_error(endpoint: Endpoint, context: Any, error: ssl.SSLError | ConnectionResetError) -> str:
    """Returns the message for an error during the TLS handshake."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _UNKNOWN_ISSUER:
            return (
                f"{endpoint}: the server's certificate is not signed by a trusted CA; give the CA file of this cluster"
            )
        if error.verify_code in _NAME_MISMATCH:
            return f"{endpoint}: the server's certificate is not valid for {endpoint.host}"
        return f"{endpoint}: the server's certificate is invalid: {error.verify_message}"
    if isinstance(error, ConnectionResetError):
        return f"{endpoint} closed the connection during the TLS handshake; if it does not serve TLS, use http://"
    reason = error.reason or str(error)
    if reason in _NOT_TLS:
        return f"{endpoint} does not speak TLS; use http://"
    if "ALERT" in reason and any(alert in reason for alert in _CERTIFICATE_ALERTS):
        return explain_rejection(endpoint, context)
    return f"{endpoint}: the TLS handshake failed: {reason.lower().replace('_', ' ')}"


def explain_rejection(endpoint: Endpoint, context: Any) -> str:
    """Returns the message for a server that closes the connection instead of sending its HTTP/2 settings.

    In TLS 1.3 the client completes the handshake before the server checks its certificate, and the server's alert may be
    lost when the connection is reset. A server that is stopping looks the same.
    """
    if getattr(context, "has_certificate", False):
        return f"{endpoint} closed the connection; most likely it does not accept the client certificate"
    return f"{endpoint} closed the connection; most likely it requires a client certificate (mTLS), and none was given"
