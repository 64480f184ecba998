"""Reads the responses of webhooks and OIDC issuers as Go's HTTP client does. Proxied responses do not pass through here."""

from __future__ import annotations

import gzip
import io
import re
import string
import zlib
from urllib.parse import quote, urljoin, urlsplit

import aiohttp
from yarl import URL

from apiserver.objects.meta.offloading import offload

MAX_REDIRECTS = 10
"""The limit of Go's HTTP client. At it, the call fails."""
_TOKEN = r"[-!#$%&'*+.^_`{|}~0-9A-Za-z]+"
_MEDIA_TYPE = re.compile(rf"{_TOKEN}(?P<slash>/(?P<subtype>{_TOKEN})?)?(?P<rest>.*)")
_PARAMETER = re.compile(rf';\s*(?P<name>{_TOKEN})\s*=\s*(?P<value>{_TOKEN}|"(?:[^"\\]|\\.)*")\s*')


def find_redirect(url: str, response: aiohttp.ClientResponse) -> str:
    """Returns the URL to which the response for `url` redirects, or "". Raises ValueError if it is not one of HTTP."""
    if response.status not in (301, 302, 303, 307, 308) or not response.headers.get("Location"):
        return ""
    target = urljoin(url, response.headers["Location"])
    scheme = urlsplit(target).scheme
    if scheme not in ("http", "https"):
        raise ValueError(f'unsupported protocol scheme "{scheme}"')
    return target


def keep_encoding(url: str) -> URL:
    """Returns a URL whose percent-encoding aiohttp leaves alone, because a signature may cover it. Raises ValueError."""
    parsed = urlsplit(url)
    origin = URL(f"{parsed.scheme}://{parsed.netloc}")
    target = f"{parsed.path}?{parsed.query}" if parsed.query else parsed.path
    return URL(f"{origin}{quote(target, safe=string.punctuation, errors='surrogateescape')}", encoded=True)


def find_media_type_error(content_type: str) -> str:
    """Returns why Go's mime.ParseMediaType rejects a Content-Type, or ""."""
    base = content_type.partition(";")[0]
    media_type = _MEDIA_TYPE.match(base.strip())
    if media_type is None:
        return "no media type"
    if media_type["slash"] and not media_type["subtype"]:
        return "expected token after slash"
    if media_type["rest"]:
        return "unexpected content after media subtype" if media_type["slash"] else "expected slash after first token"

    position = len(base)
    values: dict[str, str] = {}
    while parameter := _PARAMETER.match(content_type, position):
        value = parameter["value"].strip('"')
        if values.setdefault(parameter["name"].lower(), value) != value:
            return "duplicate parameter name"
        position = parameter.end()
    return "" if content_type[position:].strip() in ("", ";") else "invalid media parameter"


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
