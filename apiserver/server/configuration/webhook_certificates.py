"""Warns if the certificate of a webhook has expired by the cluster's clock.

TLS verifies certificates with the real time. So a test that advances the clock by a year still reaches its webhook, although
a real cluster would reject the certificate. Without the warning, such a test would seem to show that the certificate is renewed.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from urllib.parse import urlsplit

from apiserver.objects.meta import format_time
from apiserver.server.upstreams import Upstream
from kvcluster.support.caches import make_room
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import Clock

log = logging.getLogger(__name__)

MAX_SERVERS = 1000
"""Far more servers than a cluster has webhooks. Beyond it, a warning may be repeated, or wait for the next connection."""


class CertificateExpiries:
    """Knows when the certificates of webhook servers expire, and logs one warning for each server and certificate."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._expires_s: dict[str, float] = {}  # by server, for its newest connection
        self._warned: dict[tuple[str, float], None] = {}

    def record(self, upstream: Upstream, transport: asyncio.Transport) -> None:
        """Records the certificate of a new connection. It ignores a connection without a verified certificate."""
        certificate = transport.get_extra_info("peercert")
        if certificate:
            make_room(self._expires_s, MAX_SERVERS)
            self._expires_s[_name_of(upstream)] = ssl.cert_time_to_seconds(certificate["notAfter"])

    def warn_if_expired(self, upstream: Upstream) -> None:
        """Checks the server's certificate. Call it for each request, because a connection outlives an `advance`."""
        server = _name_of(upstream)
        expires_s = self._expires_s.get(server)
        if expires_s is None or (server, expires_s) in self._warned:
            return
        now_s = self._clock.now_s()
        if unpatched.time() <= expires_s < now_s:
            make_room(self._warned, MAX_SERVERS)
            self._warned[server, expires_s] = None
            log.warning(
                "the certificate of the webhook at %s expired at %s by the cluster's clock, which shows %s. "
                "A real cluster would reject the certificate; this one accepts it, because TLS uses the real time",
                server,
                format_time(expires_s),
                format_time(now_s),
            )


def _name_of(upstream: Upstream) -> str:
    """Returns the DNS name of a webhook's Service, or else its host and port, without the password of its URL."""
    return upstream.server_name or urlsplit(upstream.url).netloc.rpartition("@")[2]
