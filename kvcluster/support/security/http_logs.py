"""What aiohttp's servers log. Each of ours is an `AiohttpServer`, or gives its connections `aiohttp_log`.

aiohttp logs a malformed request as an error, with the offending line, which may be a header with a token. The mistake is the
client's, and it gets status 400. So this logger drops those records.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError


def _is_about_the_server(record: logging.LogRecord) -> bool:
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError)


aiohttp_log = logging.getLogger("kvcluster.aiohttp")
aiohttp_log.addFilter(_is_about_the_server)


class AiohttpServer(web.Server):
    """A server that logs neither malformed requests nor accesses, because a URL may have a secret too."""

    def __init__(self, handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]], **options: Any) -> None:
        super().__init__(handler, access_log=None, logger=aiohttp_log, **options)
