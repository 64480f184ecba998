"""The logger to give to aiohttp's servers.

aiohttp logs a malformed request as an error, with the offending line, which may be a header with a token. The mistake is the
client's, and it gets status 400. So this logger drops those records.
"""

from __future__ import annotations

import logging

from aiohttp.http_exceptions import HttpProcessingError


def _is_about_the_server(record: logging.LogRecord) -> bool:
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError)


aiohttp_log = logging.getLogger("kvcluster.aiohttp")
aiohttp_log.addFilter(_is_about_the_server)
