"""Renews the ServiceAccount tokens that a fake cluster gives to the clients under test, as a kubelet does for its pods.

A client reads its token file about once a real minute, but `advance` passes a year in seconds. So the API server ignores
the times in a token that a correct client may still hold:

    in the file ──renewal──▶ replaced ──GRACE_S of real time──▶ an ordinary token, which expires

The server checks everything else in the first token of the series. So a restore revokes a renewed token exactly if it
revokes the first one.

Upstream: pkg/kubelet/token.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable
from copy import deepcopy
from math import inf
from pathlib import Path
from typing import Any

from apiserver.server.auth import InvalidTokenError, ServiceAccountTokens
from kvcluster.support.files.private_files import write_private_file
from kvcluster.support.files.user_files import read_text_file
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timers import TimerClock, TimerHandle

log = logging.getLogger(__name__)

RENEW_AFTER_S = 86_400.0
"""The age at which the kubelet renews a token, however long it lasts (maxTTL)."""
RENEW_AFTER_FRACTION = 0.8
"""The part of its lifetime after which the kubelet renews a shorter token."""
GRACE_S = 120.0
"""How long a replaced token stays valid at least, in real time. client-go reads its token file once a minute."""


class RenewedToken:
    """A series of tokens with the same claims, apart from their times.

    Attributes:
        first: The token that was issued.
        lifetime_s: For how long it was requested; inf if it lasts for days.
        current: The latest token.
        writers: Each is called after a renewal, and writes `current` to the client's files.
        timer: The timer of the next renewal, if there is one.
    """

    def __init__(self, first: str, lifetime_s: float = inf) -> None:
        self.lifetime_s = lifetime_s
        self.first = self.current = first
        self.writers: list[Callable[[], object]] = []
        self.timer: TimerHandle | None = None


class RenewedTokens:
    """The renewed tokens of one cluster. They outlast a restore.

    Args:
        timers: The cluster's clock. With its deferred timers, a long `advance` costs one renewal, at its end.
        find_issuer: Returns the issuer of the present API server.
    """

    def __init__(self, timers: TimerClock, find_issuer: Callable[[], ServiceAccountTokens]) -> None:
        self._timers = timers
        self._find_issuer = find_issuer
        self._current: dict[str, RenewedToken] = {}
        self._replaced: dict[str, tuple[str, float]] = {}  # the first token, and the end of the grace period

    def keep(self, token: str, lifetime_s: float = inf) -> RenewedToken:
        """Renews a token until `release`. Without `writers`, its client keeps the token, which then never expires."""
        series = self._current[token] = RenewedToken(token, lifetime_s)
        self._schedule(series)
        return series

    def release(self, series: RenewedToken) -> None:
        """Stops renewing a token. This method is idempotent."""
        if series.timer is not None:
            series.timer.cancel()
        if self._current.get(series.current) is series:
            del self._current[series.current]

    def close(self) -> None:
        """Releases all tokens."""
        for series in list(self._current.values()):
            self.release(series)

    def renew_after_restore(self) -> None:
        """Replaces the renewed tokens. The restore may have revoked their key, and set the clock back to before their start."""
        for series in list(self._current.values()):
            if series.current != series.first:
                self._renew(series)

    def find_first(self, token: str) -> str | None:
        """Returns the first token of its series, if a correct client may still hold this token. Otherwise returns None."""
        if token in self._current:
            return self._current[token].first
        if token not in self._replaced:
            return None
        first, until_s = self._replaced[token]
        return first if unpatched.monotonic() < until_s else None

    def _schedule(self, series: RenewedToken) -> None:
        max_lifetime_s = self._find_issuer().max_seconds or inf
        delay_s = min(RENEW_AFTER_S, RENEW_AFTER_FRACTION * min(series.lifetime_s, max_lifetime_s))
        series.timer = self._timers.call_later(delay_s, self._renew, series)

    def _renew(self, series: RenewedToken) -> None:
        if not series.writers:
            return
        try:
            token = self._find_issuer().renew(series.first)
        except InvalidTokenError:  # A restore has revoked it. Another restore can bring back only the first token.
            if series.current != series.first:
                self._replace(series, series.first)
            self.release(series)
            return
        self._replace(series, token)
        self._schedule(series)

    def _replace(self, series: RenewedToken, token: str) -> None:
        """Gives the client another token, and begins the grace period of its present one."""
        now_s = unpatched.monotonic()
        self._replaced = {old: entry for old, entry in self._replaced.items() if now_s < entry[1]}
        self._replaced[series.current] = series.first, now_s + GRACE_S
        self.release(series)
        self._current[token] = series
        series.current = token

        for write in series.writers:
            try:
                write()
            except OSError as error:  # for example, the client has deleted its files
                log.warning("cannot write a renewed token: %s", error)


def write_renewed_kubeconfig(path: Path, kubeconfig: dict[str, Any], series: RenewedToken) -> None:
    """Writes a kubeconfig whose only user has this token, and keeps it up to date.

    The user has both `token` and `tokenFile`. Some libraries know only the former, and a running client reads only the latter
    again.
    """
    token_path = path.with_name("token")
    written = series.current
    kubeconfig = deepcopy(kubeconfig)
    kubeconfig["users"][0]["user"] = {"token": written, "tokenFile": str(token_path)}
    write_private_file(token_path, written)
    write_private_file(path, json.dumps(kubeconfig))

    def update() -> None:
        nonlocal written
        write_private_file(token_path, series.current)
        # The client may have edited the file, for example with `kubectl config set-context`.
        write_private_file(path, read_text_file(path).replace(written, series.current))
        written = series.current

    series.writers.append(update)
