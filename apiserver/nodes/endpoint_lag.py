"""With realistic delays, a Service keeps choosing a pod for a moment after that pod has begun to terminate.

kube-proxy writes its rules at most once a second, and in a rollout it has just written them for the new pod. So a server that
stops at SIGTERM loses requests, unless a `preStop` hook delays that signal. Upstream: minSyncPeriod in pkg/proxy.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from contextlib import ExitStack

from apiserver.nodes.network_view import NetworkView
from apiserver.objects import api
from apiserver.objects.semantics.routing import find_leaving_endpoints, list_cluster_addresses
from apiserver.objects.semantics.services import service_key_of
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing import unpatched
from kvcluster.virtual_time.callees import changing_process


class EndpointLag:
    """Keeps the endpoints that leave an EndpointSlice in a view, for `delay_s` of real time.

    The clients and the servers are processes, which know no other time. A virtual clock waits meanwhile. Otherwise it could
    skip a `preStop` hook, and send SIGTERM too early.

    Args:
        tasks: Owns the waits.
        addresses: Those of the pods with a process; None for all pods. Other endpoints leave at once.
        on_change: Called with the key of a Service whose delay has ended.
    """

    def __init__(
        self,
        view: NetworkView,
        delay_s: float,
        tasks: Tasks,
        addresses: Container[str] | None = None,
        on_change: Callable[[str], object] = lambda key: None,
    ) -> None:
        self._view = view
        self._delay_s = delay_s
        self._tasks = tasks
        self._addresses = addresses
        self._on_change = on_change

    def start(self) -> None:
        if self._delay_s:
            self._view.slices.add_handler(on_update=self._keep_leaving, on_delete=self._keep_leaving)

    def _keep_leaving(self, old: api.EndpointSlice, new: api.EndpointSlice | None = None) -> None:
        key = service_key_of(old)
        service = self._view.find_service(key)
        if service is None or not list_cluster_addresses(service):  # no proxy stands before a headless Service
            return
        leaving = find_leaving_endpoints(old, new)
        if self._addresses is not None:
            leaving = [endpoint for endpoint in leaving if endpoint["addresses"][0] in self._addresses]
        if not leaving:
            return
        delay = ExitStack()
        delay.callback(self._on_change, key)
        delay.enter_context(changing_process(f"the rules of the Service {key}, which lag behind its endpoints"))
        delay.enter_context(self._view.adding({**old, "endpoints": leaving}))
        waiting = self._tasks.start(unpatched.sleep(self._delay_s), "delay of the rules of a Service")
        waiting.add_done_callback(lambda _: delay.close())
