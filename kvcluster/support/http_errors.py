"""Words the errors of an aiohttp client. aiohttp's own message for a failed connection shows the `repr` of a TLS context."""

from __future__ import annotations

import os
import ssl


def describe_http_error(error: BaseException) -> str:
    """Returns a phrase such as "cannot connect to 127.0.0.1:6443: Connection refused"; "" if the error has no message."""
    import aiohttp  # noqa: PLC0415 - aiohttp is slow to load

    if isinstance(error, aiohttp.ClientHttpProxyError):  # its message has the proxy's URL, which may have a password
        return f"the proxy responded to CONNECT with status {error.status}"
    if not isinstance(error, aiohttp.ClientConnectorError):
        return str(error)
    cause = error.certificate_error if isinstance(error, aiohttp.ClientConnectorCertificateError) else error.os_error
    reason = str(cause) or "the connection was closed"
    # For an error of the operating system, asyncio says only "Connect call failed". The numbers of TLS errors are others.
    if isinstance(cause, OSError) and not isinstance(cause, ssl.SSLError) and (cause.errno or 0) > 0:
        reason = os.strerror(cause.errno or 0)
    host = f"[{error.host}]" if ":" in error.host else error.host
    return f"cannot connect to {getattr(error, 'path', '') or f'{host}:{error.port}'}: {reason}"
