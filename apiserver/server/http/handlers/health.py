"""Health checks: /healthz, /livez and /readyz, with the check names of kube-apiserver.

Each check also has its own path (/readyz/etcd), and can be excluded (?exclude=etcd). `?verbose` lists the results.
The server listens only after its startup is complete. So only the store checks can fail, and _CRDS_SYNCED after an outage.
Unlike upstream, _INFORMERS_SYNCED fails again if the server has long had no watch of the store.
Where a panic would end kube-apiserver, all endpoints get the additional check _TASKS, which fails.

Upstream: apiserver/pkg/server/healthz.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import NamedTuple

from apiserver.features import is_enabled
from apiserver.server.http.requests import Request
from apiserver.server.http.responses import Response, bytes_response, text_response

_POST_START_HOOKS = (
    "start-apiserver-admission-initializer", "generic-apiserver-start-informers", "start-apiextensions-informers",
    "start-apiextensions-controllers", "crd-informer-synced", "start-system-namespaces-controller",
    "start-cluster-authentication-info-controller", "storage-readiness", "start-legacy-token-tracking-controller",
    "start-service-ip-repair-controllers", "rbac/bootstrap-roles", "scheduling/bootstrap-system-priority-classes",
    "bootstrap-controller", "start-kubernetes-service-cidr-controller", "start-kube-aggregator-informers",
    "apiservice-status-local-available-controller", "apiservice-status-remote-available-controller",
    "apiservice-registration-controller", "apiservice-discovery-controller", "kube-apiserver-autoregistration",
    "apiservice-openapi-controller", "apiservice-openapiv3-controller",
)  # fmt: skip
"""The post-start hooks of kube-apiserver that have an equivalent in this server."""
_STARTUP = (*(f"poststarthook/{hook}" for hook in _POST_START_HOOKS), "autoregister-completion")
_CRDS_SYNCED = "poststarthook/crd-informer-synced"
_STORAGE_READY = "poststarthook/storage-readiness"
_INFORMERS_SYNCED = "informer-sync"
_TASKS = "background-tasks"
_LIVENESS = ("ping", "log", "etcd", *_STARTUP)
_CHECKS = {
    "healthz": _LIVENESS,
    "livez": _LIVENESS,
    "readyz": ("ping", "log", "etcd", "etcd-readiness", _INFORMERS_SYNCED, *_STARTUP, "shutdown"),
}
_OLDER_CHECKS = {
    endpoint: tuple(name for name in names if name != _STORAGE_READY) for endpoint, names in _CHECKS.items()
}


def list_checks() -> dict[str, tuple[str, ...]]:
    """Returns the checks of each endpoint, in the served version."""
    return _CHECKS if is_enabled("WatchCacheInitializationPostStartHook") else _OLDER_CHECKS


class StoreHealth(NamedTuple):
    """The state of the store. With an alarm or a full disk, it serves only reads.

    The question for writes costs a second request. So `serves_writes` is true only if the check was told that it is needed.
    """

    serves_reads: bool
    serves_writes: bool


class HealthChecks:
    """Serves the health endpoints of one server.

    Attributes:
        latest: Whether each (check, endpoint) passed on its last run, for /metrics/slis.
        counts: The number of results for each (check, endpoint, whether it has passed).
    """

    def __init__(
        self,
        check_store: Callable[[bool], Awaitable[StoreHealth]],
        has_task_failed: Callable[[], bool],
        is_store_watch_missing: Callable[[], bool],
    ) -> None:
        self._is_store_watch_missing = is_store_watch_missing
        self._has_task_failed = has_task_failed
        self._check_store = check_store
        self.latest: dict[tuple[str, str], bool] = {}
        self.counts: Counter[tuple[str, str, bool]] = Counter()

    async def serve(self, request: Request) -> Response | None:
        """Runs all checks of an endpoint, or the one that the path names. Returns None for other paths."""
        endpoint, slash, name = request.path[1:].partition("/")
        if endpoint not in _CHECKS or (slash and name not in list_checks()[endpoint]):
            return None
        if not name:
            return await self._run_all(request, endpoint)
        if name == _CRDS_SYNCED and request.is_during_startup:
            return text_response("internal server error: not finished\n", 500)
        if await self._find_failed([name]):
            return text_response("internal server error: the store is not available\n", 500)
        return _ok()

    async def _run_all(self, request: Request, endpoint: str) -> Response:
        checks: Sequence[str] = list_checks()[endpoint]
        excluded = set(request.query["exclude"].split("\0")) if "exclude" in request.query else set()
        failed = await self._find_failed([check for check in checks if check not in excluded])
        if request.is_during_startup and _CRDS_SYNCED not in excluded:
            failed = [*failed, _CRDS_SYNCED]
        if self._has_task_failed() and _TASKS not in excluded:
            checks, failed = [*checks, _TASKS], [*failed, _TASKS]
        lines = []
        for check in checks:
            if check in excluded:
                lines.append(f"[+]{check} excluded: ok")
                continue
            has_passed = self.latest[check, endpoint] = check not in failed
            self.counts[check, endpoint, has_passed] += 1
            lines.append(f"[+]{check} ok" if has_passed else f"[-]{check} failed: reason withheld")
        if unknown := ",".join(f'"{name}"' for name in sorted(excluded.difference(checks, [_TASKS]))):
            lines.append(f"warn: some health checks cannot be excluded: no matches for {unknown}")
        if failed:
            return text_response("\n".join([*lines, f"{endpoint} check failed\n"]), 500)
        return text_response("\n".join([*lines, f"{endpoint} check passed\n"])) if "verbose" in request.query else _ok()

    async def _find_failed(self, checks: Sequence[str]) -> Collection[str]:
        results = {}
        if "etcd" in checks or "etcd-readiness" in checks:
            store = await self._check_store("etcd-readiness" in checks)
            results = {"etcd": store.serves_reads, "etcd-readiness": store.serves_writes}
        results[_INFORMERS_SYNCED] = not self._is_store_watch_missing()
        return [check for check in checks if not results.get(check, True)]


def _ok() -> Response:
    return bytes_response(b"ok", content_type="text/plain; charset=utf-8")
