"""Renews the credentials in the kubeconfig of a webhook. Upstream: client-go's transport and exec authenticator."""

from __future__ import annotations

import asyncio
import logging
import math

from apiserver.objects.meta.values.times import parse_time
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.kubeconfig import Kubeconfig, KubeconfigError, load_kubeconfig
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

RELOAD_S = 1.0
"""How long client-go caches a certificate from a file. It is also the wait after a failure to renew unexpired credentials."""


def _parse_expiry_s(kubeconfig: Kubeconfig) -> float:
    return parse_time(kubeconfig.plugin_expiry) if kubeconfig.plugin_expiry else math.inf


class WebhookCredentials:
    """Reads files again, and reruns an exec plugin after the expiry or a 401, in real time. It must be closed."""

    def __init__(self, kubeconfig: Kubeconfig) -> None:
        self._current = kubeconfig
        self._is_rejected = False
        self._has_failed = False
        self._loaded_s = unpatched.monotonic()
        self._tasks = Tasks(on_failure=lambda _: None)  # the last credentials stay in use

    async def get(self) -> Kubeconfig:
        """Returns the current credentials. Concurrent calls share one renewal, which outlasts their timeouts.

        Raises ValueError if those of an exec plugin have expired, and it has provided no others.
        """
        if not self._tasks and self._is_due():
            self._tasks.start(self._renew(), "renewal of a webhook's credentials")
        await self._tasks.wait()
        if self._has_failed and self._has_expired():  # clients see this error, so only the log has the plugin's output
            raise ValueError("getting credentials: the exec plugin failed")
        return self._current

    def reject(self, used: Kubeconfig) -> None:
        """Records that the webhook responded to these credentials with status 401."""
        if used is self._current:
            self._is_rejected = True

    async def close(self) -> None:
        await self._tasks.stop()

    def _is_due(self) -> bool:
        if not self._current.renewal_path:
            return False
        if self._has_expired() or (self._is_rejected and not self._has_failed):
            return True
        if self._has_failed or self._current.plugin_expiry is None:
            return unpatched.monotonic() - self._loaded_s >= RELOAD_S
        return False

    def _has_expired(self) -> bool:
        try:
            return unpatched.time() >= _parse_expiry_s(self._current)
        except ValueError:  # the plugin's next run may print a valid time
            return True

    async def _renew(self) -> None:
        old = self._current
        try:
            new = await asyncio.to_thread(load_kubeconfig, old.renewal_path)
            _parse_expiry_s(new)
            if new.server != old.server:  # calls still go to the old server, which must not get these credentials
                raise ValueError(f"{old.renewal_path} names another server now, which takes a restart")
        except (KubeconfigError, ValueError) as error:
            if not self._has_failed:
                log.warning("the credentials for a webhook were not renewed: %s", error)
            self._has_failed = True
        else:
            self._is_rejected = self._has_failed = False
            if new.certificate == old.certificate:  # this keeps the connections
                new = new._replace(ssl_context=old.ssl_context)
            self._current = new._replace(token=new.token or old.token)  # a file is empty while it is rewritten
        finally:
            self._loaded_s = unpatched.monotonic()
