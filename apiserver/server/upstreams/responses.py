"""Reads the responses of webhooks and OIDC issuers as Go's HTTP client does. Proxied responses do not pass through here."""

from __future__ import annotations

import gzip
import io
import zlib
from urllib.parse import urljoin, urlsplit

import aiohttp

from apiserver.objects.meta.offloading import offload

MAX_REDIRECTS = 10
"""The limit of Go's HTTP client. At it, the call fails."""


def find_redirect(url: str, response: aiohttp.ClientResponse) -> str:
    """Returns the URL to which the response for `url` redirects, or "". Raises ValueError if it is not one of HTTP."""
    if response.status not in (301, 302, 303, 307, 308) or not response.headers.get("Location"):
        return ""
    target = urljoin(url, response.headers["Location"])
    scheme = urlsplit(target).scheme
    if scheme not in ("http", "https"):
        raise ValueError(f'unsupported protocol scheme "{scheme}"')
    return target


async def read_body(response: aiohttp.ClientResponse, max_bytes: int) -> bytes:
    """Returns the body, decompressed if it is in gzip. Raises ValueError if it is corrupt, or too long in either form."""
    too_long = f"the response is longer than {max_bytes} bytes"
    received = bytearray()
    async for chunk in response.content.iter_any():
        received += chunk
        if len(received) > max_bytes:
            raise ValueError(too_long)
    if response.headers.get("Content-Encoding", "").lower() != "gzip":
        return bytes(received)
    try:
        body = await offload(len(received), gzip.GzipFile(fileobj=io.BytesIO(received)).read, max_bytes + 1)
    except (EOFError, OSError, zlib.error) as error:
        raise ValueError(f"gzip: {error}") from error
    if len(body) > max_bytes:
        raise ValueError(too_long)
    return body
