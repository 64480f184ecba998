"""The projected tokens of one pod. They are renewed after 80 % of their lifetime, as in Kubernetes.

Upstream: pkg/kubelet/token.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.client import Client, TimerClock, TimerHandle
from apiserver.objects import api
from apiserver.objects.meta import parse_time

TOKEN_S = 3600
"""The API's default for the expirationSeconds of a projected token."""
RENEW_AFTER = 0.8
"""The fraction of a token's lifetime after which it is renewed, as in the kubelet's token manager."""
RETRY_S = 30.0
"""The backoff after a failed token renewal.

The shortest token (10 minutes) has 2 minutes left by then, which allows for three retries.
"""


class PodTokens:
    """`on_due` is called when `issue` would return a new token. Call `close` last."""

    def __init__(self, client: Client, clock: TimerClock, on_due: Callable[[], object]) -> None:
        self._client = client
        self._clock = clock
        self._on_due = on_due
        self._tokens: dict[tuple[str, int], tuple[str, float]] = {}
        self._renewal: TimerHandle | None = None

    async def issue(self, pod: api.Pod, source: api.ServiceAccountTokenProjection) -> str:
        """Returns the present token for a source of a projected volume."""
        wanted = source.get("audience") or "", source.get("expirationSeconds") or TOKEN_S
        token, renew_s = self._tokens.get(wanted, ("", 0.0))
        now_s = self._clock.now_s()
        if now_s >= renew_s:
            self._renew_after(RETRY_S)  # Schedules a retry in case the request fails.
            issued = await self._client.request_token(pod, audience=wanted[0], duration_s=wanted[1])
            token = issued["token"]
            renew_s = now_s + (parse_time(issued["expirationTimestamp"]) - now_s) * RENEW_AFTER
            self._tokens[wanted] = token, renew_s
        self._renew_after(max(min(renew_s for _, renew_s in self._tokens.values()) - now_s, 1.0))
        return token

    def _renew_after(self, delay_s: float) -> None:
        self.close()
        self._renewal = self._clock.routine.call_later(delay_s, self._on_due)

    def close(self) -> None:
        """Stops the renewal."""
        if self._renewal is not None:
            self._renewal.cancel()
            self._renewal = None
