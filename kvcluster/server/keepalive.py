"""HTTP/2 keepalive on the client port: finds dead clients, and clients that ping too often (--grpc-keepalive-*).

    silent for `interval_s` ──▶ PING ──silent for `timeout_s`──▶ the connection is aborted
    a ping that comes too early is a strike ──more than MAX_STRIKES──▶ GOAWAY "too_many_pings"

Time in which the server itself did not run, because it was paused or blocked, is never held against a client.

Upstream: handlePing and keepalive in grpc-go's internal/transport/http2_server.go; gRPC's proposal A8.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

from kvcluster.config import ServerConfig

MAX_STRIKES = 2
"""grpc-go's maxPingStrikes."""
MIN_TIME_WITHOUT_CALLS_S = 7200.0
"""The minimum time between pings on a connection without calls: grpc-go's defaultPingTimeout."""
GRPC_MIN_TIME_S = 300.0
"""grpc-go's default for the minimum time between pings, which etcd leaves in force for --grpc-keepalive-min-time=0."""
MIN_INTERVAL_S = 1.0
"""grpc-go raises a shorter interval to this."""
PAUSE_S = 1.0
"""A tick that is this late shows that the server did not run. It is far above the longest turn of a busy member."""


class KeepalivePolicy(NamedTuple):
    """The keepalive settings of a client port, in seconds. The defaults are etcd's."""

    min_time_s: float = ServerConfig.grpc_keepalive_min_time_s
    interval_s: float = ServerConfig.grpc_keepalive_interval_s
    timeout_s: float = ServerConfig.grpc_keepalive_timeout_s
    limits_tls_pings: bool = False
    """Whether `min_time_s` also applies to connections with TLS."""


def build_keepalive_policy(config: ServerConfig) -> KeepalivePolicy:
    """Returns the policy that etcd has with these flags. For a flag of 0, grpc-go's default applies."""
    # Unless HTTP has its own port, etcd serves gRPC over TLS with Go's HTTP server, which accepts any number of pings.
    policy = KeepalivePolicy(GRPC_MIN_TIME_S, limits_tls_pings=bool(config.listen_client_http_urls))
    if config.grpc_keepalive_min_time_s > 0:
        policy = policy._replace(min_time_s=config.grpc_keepalive_min_time_s)
    if config.grpc_keepalive_interval_s > 0 and config.grpc_keepalive_timeout_s > 0:
        interval_s = max(config.grpc_keepalive_interval_s, MIN_INTERVAL_S)
        policy = policy._replace(interval_s=interval_s, timeout_s=config.grpc_keepalive_timeout_s)
    return policy


class RunningClock:
    """Tells the time in which a server runs from the time in which it is paused, by the gaps between its ticks.

    Args:
        now: A monotonic clock, in seconds. It is never a cluster's virtual clock, because clients ping in real time.
        tick_s: The time between two calls of `tick` while the server runs.
    """

    def __init__(self, now: Callable[[], float], tick_s: float) -> None:
        self.now = now
        self.running_s = 0.0
        """For how long the server has run, as of the last tick."""
        self._max_gap_s = tick_s + PAUSE_S
        self._ticked_s = now()
        self._resumed_s = -math.inf

    def tick(self) -> None:
        now_s = self.now()
        if now_s - self._ticked_s > self._max_gap_s:
            self._resumed_s = now_s
        else:
            self.running_s += now_s - self._ticked_s
        self._ticked_s = now_s

    def is_catching_up(self) -> bool:
        """Returns whether the input that is read now may have arrived during a pause."""
        now_s = self.now()
        return now_s - self._ticked_s > self._max_gap_s or now_s < self._resumed_s + PAUSE_S


class KeepaliveAction(Enum):
    PING = auto()
    ABORT = auto()


class Keepalive:
    """The keepalive state of one connection. Call `on_silence` when the clock's `running_s` reaches `due_s`."""

    __slots__ = ("due_s", "_clock", "_is_pinged", "_last_ping_s", "_policy", "_strikes")

    def __init__(self, policy: KeepalivePolicy, clock: RunningClock) -> None:
        self.due_s = clock.running_s + policy.interval_s
        self._policy = policy
        self._clock = clock
        self._is_pinged = False
        self._last_ping_s = -math.inf
        self._strikes = 0

    def on_activity(self) -> None:
        """Records that the client is alive."""
        self._is_pinged = False
        self.due_s = self._clock.running_s + self._policy.interval_s

    def on_silence(self) -> KeepaliveAction:
        """Returns what to do with a client that was silent until `due_s`."""
        if self._is_pinged:
            return KeepaliveAction.ABORT
        self._is_pinged = True
        self.due_s = self._clock.running_s + self._policy.timeout_s
        return KeepaliveAction.PING

    def allow_ping(self, has_sent: bool, has_calls: bool) -> bool:
        """Records a ping of the client. Returns False if it was one too many.

        Args:
            has_sent: Whether the server has sent HEADERS or DATA since the previous ping.
            has_calls: Whether the connection has open calls.
        """
        if has_sent:
            self._strikes = 0
        if self._clock.is_catching_up():  # pings that were sent far apart may be read together
            return True
        now_s = self._clock.now()
        min_time_s = self._policy.min_time_s if has_calls else MIN_TIME_WITHOUT_CALLS_S
        if not has_sent and now_s < self._last_ping_s + min_time_s:
            self._strikes += 1
        self._last_ping_s = now_s
        return self._strikes <= MAX_STRIKES
