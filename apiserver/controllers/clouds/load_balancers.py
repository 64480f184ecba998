"""The service controller: manages the cloud load balancer of each Service of type LoadBalancer.

A finalizer keeps a deleted Service until its load balancer is deleted. Services with a loadBalancerClass are left to other
controllers.

Upstream: k8s.io/cloud-provider, controllers/service.
"""

from __future__ import annotations

from apiserver.client import find_condition, is_deleting
from apiserver.controllers import Controller, ControllerContext, set_finalizer
from apiserver.controllers.clouds.interface import Cloud, for_provider
from apiserver.objects import api

FINALIZER = "service.kubernetes.io/load-balancer-cleanup"
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"


class LoadBalancerController(Controller):
    """Ensures and deletes cloud load balancers. Queue keys are Services."""

    def __init__(self, context: ControllerContext, cloud: Cloud) -> None:
        super().__init__(context, base_delay_s=5.0, max_delay_s=300.0)
        self.cloud = cloud
        self._recorder = context.recorder("service-controller")
        self._services = context.informers.informer(api.SERVICES)
        self._nodes = context.informers.informer(api.NODES)
        self._synced: dict[str, tuple[api.ServiceSpec, dict[str, str], list[str]]] = {}
        self._services.add_handler(on_change=self.enqueue)
        self._nodes.add_handler(on_change=self._nodes_changed, on_delete=self._nodes_changed)

    def _nodes_changed(self, node: api.Node) -> None:
        for key in self._synced:
            self.queue.add(key)

    async def reconcile(self, key: str) -> None:
        service = self._services.store.find(key)
        if service is None:
            self._synced.pop(key, None)
            return
        has_finalizer = FINALIZER in (service["metadata"].get("finalizers") or ())
        if _wants_load_balancer(service):
            if not has_finalizer:
                await set_finalizer(self._client, api.SERVICES, service, FINALIZER, present=True)
                return  # the change causes another reconcile
            await self._ensure(key, service)
        elif has_finalizer:
            await self._delete(key, service)

    async def _ensure(self, key: str, service: api.Service) -> None:
        nodes = sorted(filter(_is_backend, self._nodes.list()), key=lambda node: node["metadata"]["name"])
        annotations = service["metadata"].get("annotations") or {}
        wanted = service["spec"], annotations, [node["metadata"]["name"] for node in nodes]
        if self._synced.get(key) == wanted:
            return
        if key not in self._synced:
            self._recorder.event(service, "Normal", "EnsuringLoadBalancer", "Ensuring load balancer")
        try:
            ingress = await self.cloud.ensure_load_balancer(
                for_provider(self.cloud, service), [for_provider(self.cloud, node) for node in nodes]
            )
        except Exception as error:
            message = f"Error syncing load balancer: failed to ensure load balancer: {error}"
            self._recorder.event(service, "Warning", "SyncLoadBalancerFailed", message)
            raise
        if (service["status"].get("loadBalancer") or {}).get("ingress") != ingress:
            await self._update_status(
                api.SERVICES, service, {**service["status"], "loadBalancer": {"ingress": ingress}}
            )
        if key not in self._synced:
            self._recorder.event(service, "Normal", "EnsuredLoadBalancer", "Ensured load balancer")
        self._synced[key] = wanted

    async def _delete(self, key: str, service: api.Service) -> None:
        self._recorder.event(service, "Normal", "DeletingLoadBalancer", "Deleting load balancer")
        await self.cloud.delete_load_balancer(for_provider(self.cloud, service))
        self._synced.pop(key, None)
        if (service["status"].get("loadBalancer") or {}).get("ingress"):
            patch = {"status": {"loadBalancer": {"ingress": None}}}
            metadata = service["metadata"]
            service = await self._client.patch_status(api.SERVICES, metadata["name"], patch, metadata["namespace"])
        await set_finalizer(self._client, api.SERVICES, service, FINALIZER, present=False)
        self._recorder.event(service, "Normal", "DeletedLoadBalancer", "Deleted load balancer")


def _wants_load_balancer(service: api.Service) -> bool:
    spec = service["spec"]
    return spec.get("type") == "LoadBalancer" and not spec.get("loadBalancerClass") and not is_deleting(service)


def _is_backend(node: api.Node) -> bool:
    """Returns whether the node is a load balancer backend. Unready nodes count, since their pods may still respond."""
    is_excluded = EXCLUDED in (node["metadata"].get("labels") or {})
    return not is_deleting(node) and not is_excluded and find_condition(node, "Ready") is not None
