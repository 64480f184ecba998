"""The root CA publisher and the ServiceAccount controller: create kube-root-ca.crt and "default" in each namespace.

Upstream: pkg/controller/certificates/rootcacertpublisher and pkg/controller/serviceaccount.
"""

from __future__ import annotations

import copy

from apiserver.client import Object, is_deleting
from apiserver.controllers.controller import ControllerContext, ObjectController
from apiserver.controllers.initial_objects import ROOT_CA, build_root_ca
from apiserver.controllers.workload.pod_control import ignoring_namespace_termination
from apiserver.errors import ignoring

SERVICE_ACCOUNTS = "serviceaccounts"
ACCOUNT_NAME = "default"
CONFIG_MAPS = "configmaps"


class RootCaController(ObjectController):
    """Publishes the CA certificate in a ConfigMap, with which pods verify the API server. Queue keys are namespaces.

    A changed ConfigMap is restored. Without TLS, it is published with an empty certificate, because pods still mount it.
    """

    resource = "namespaces"

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._data = {"ca.crt": context.root_ca}
        self._config_maps = context.informers.informer(CONFIG_MAPS, field_selector=f"metadata.name={ROOT_CA}")
        self._config_maps.add_handler(
            on_update=lambda old, obj: self._config_map_changed(obj), on_delete=self._config_map_changed
        )

    def _config_map_changed(self, config_map: Object) -> None:
        self.queue.add(config_map["metadata"]["namespace"])

    async def reconcile_object(self, key: str, namespace: Object) -> None:
        if is_deleting(namespace):
            return
        current = self._config_maps.get(ROOT_CA, key)
        with ignoring("AlreadyExists", "NotFound"), ignoring_namespace_termination():
            if current is None:
                await self._client.create(CONFIG_MAPS, build_root_ca(key, self._data["ca.crt"]))
            elif current.get("data") != self._data:
                await self._client.update(CONFIG_MAPS, {**copy.deepcopy(current), "data": dict(self._data)})


class ServiceAccountController(ObjectController):
    """Creates the ServiceAccount "default", for pods without a serviceAccountName. Queue keys are namespaces."""

    resource = "namespaces"

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._accounts = context.informers.informer(SERVICE_ACCOUNTS)
        self._accounts.add_handler(on_delete=self._account_deleted)

    def _account_deleted(self, account: Object) -> None:
        if account["metadata"]["name"] == ACCOUNT_NAME:
            self.queue.add(account["metadata"]["namespace"])

    async def reconcile_object(self, key: str, namespace: Object) -> None:
        if is_deleting(namespace) or self._accounts.get(ACCOUNT_NAME, key) is not None:
            return
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": ACCOUNT_NAME, "namespace": key}}
        with ignoring("AlreadyExists", "NotFound"), ignoring_namespace_termination():
            await self._client.create(SERVICE_ACCOUNTS, account)
