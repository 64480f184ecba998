"""Admission of ResourceClaims (DRA): authorizes status updates and admin access to devices.

    status.allocation, status.reservedFor    the user needs the verb of the request on resourceclaims/binding
    status.devices                           for each driver whose entries change: arbitrary-node:VERB on resourceclaims/driver
                                             with the driver's name; for a service account on the node of the claim,
                                             associated-node:VERB is enough
    adminAccess                              the namespace needs the label resource.kubernetes.io/admin-access=true

Unlike kube-apiserver, this server validates the object first.

Upstream: pkg/registry/resource.
"""

from __future__ import annotations

from collections.abc import Sequence

from apiserver.errors import Cause, StatusError, invalid
from apiserver.objects import api
from apiserver.objects.meta import forbidden
from apiserver.objects.semantics.resource_claims import claim_devices
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Plugin, PluginStep
from apiserver.server.auth import AuthorizationRequest, Decide, find_service_account, is_superuser, rejection

GROUP = "resource.k8s.io"
CLAIMS, TEMPLATES = f"resourceclaims.{GROUP}", f"resourceclaimtemplates.{GROUP}"
ADMIN_ACCESS = "resource.kubernetes.io/admin-access"
NODE_NAME = "authentication.kubernetes.io/node-name"
"""The key in a user's `extra` that names the node of the pod to which a service account token is bound."""


def build_plugin(decide: Decide) -> Plugin:
    """Builds the plugin. `decide` is the server's authorizer."""

    async def check_status(attributes: Attributes[api.ResourceClaim]) -> None:
        status, old = attributes.obj.get("status") or {}, (attributes.old or {}).get("status") or {}
        if is_superuser(attributes.options.user) or status == old:
            return
        causes = await check_binding(attributes, status, old) + await check_drivers(attributes, status, old)
        if causes:
            raise _reject(attributes, causes)

    async def check_binding(
        attributes: Attributes, status: api.ResourceClaimStatus, old: api.ResourceClaimStatus
    ) -> list[Cause]:
        if all(status.get(field) == old.get(field) for field in ("allocation", "reservedFor")):
            return []
        user, verb = attributes.options.user, attributes.options.verb
        request_attributes = AuthorizationRequest(
            user, verb, GROUP, "resourceclaims", subresource="binding", version="v1"
        )
        decision = await decide(request_attributes)
        if decision.allowed:
            return []
        needed = f'changing status.allocation or status.reservedFor requires resource="resourceclaims/binding", verb="{verb}"'
        return [
            forbidden(
                "status.allocation", f"{needed} permission: {rejection(request_attributes, decision.reason).message}"
            )
        ]

    async def check_drivers(
        attributes: Attributes, status: api.ResourceClaimStatus, old: api.ResourceClaimStatus
    ) -> list[Cause]:
        allocation = status.get("allocation")
        if allocation is None:
            return []
        verbs = [f"arbitrary-node:{attributes.options.verb}"]
        if _is_on_node_of(allocation, attributes):
            verbs.insert(0, f"associated-node:{attributes.options.verb}")
        causes = []
        for driver in sorted(_changed_drivers(status, old)):
            request_attributes = [
                AuthorizationRequest(
                    attributes.options.user, verb, GROUP, "resourceclaims", attributes.namespace, driver, "driver", "v1"
                )
                for verb in verbs
            ]
            decisions = []
            for access in request_attributes:
                decisions.append(await decide(access))
                if decisions[-1].allowed:
                    break
            else:
                needed = (
                    f'changing status.devices requires resource="resourceclaims/driver", verb="[{" ".join(verbs)}]"'
                )
                message = rejection(request_attributes[0], decisions[0].reason).message
                causes.append(forbidden("status.devices", f"{needed} permission: {message}"))
        return causes

    return Plugin(
        "DeviceClaims",
        validate=(
            PluginStep(_check_claim, (CREATE,), (CLAIMS,)),
            PluginStep(_check_template, (CREATE,), (TEMPLATES,)),
            PluginStep(_check_results, (UPDATE,), (f"{CLAIMS}/status",)),
            PluginStep(
                check_status, (UPDATE,), (f"{CLAIMS}/status",), gate="DRAResourceClaimGranularStatusAuthorization"
            ),
        ),
    )


def _reject(attributes: Attributes, causes: list[Cause]) -> StatusError:
    return invalid(GROUP, attributes.resource.kind, attributes.name, causes)


def _is_on_node_of(allocation: api.AllocationResult, attributes: Attributes) -> bool:
    """Returns whether the user is a service account on the only node where the claim can be used."""
    user = attributes.options.user
    names = user.extra.get(NODE_NAME, ())
    if len(names) != 1 or find_service_account(user.name) is None:
        return False
    only = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [names[0]]}]}
    return (allocation.get("nodeSelector") or {}).get("nodeSelectorTerms") == [only]


def _device_key(device: api.AllocatedDeviceStatus) -> tuple[str, ...]:
    return device.get("driver", ""), device.get("pool", ""), device.get("device", ""), device.get("shareID", "")


def _changed_drivers(status: api.ResourceClaimStatus, old: api.ResourceClaimStatus) -> set[str]:
    """Returns the drivers of devices whose status was added, changed or removed."""

    def by_device(devices: list[api.AllocatedDeviceStatus] | None) -> dict[tuple[str, ...], api.AllocatedDeviceStatus]:
        return {_device_key(device): device for device in devices or ()}

    now, before = by_device(status.get("devices")), by_device(old.get("devices"))
    return {key[0] for key in now.keys() | before.keys() if now.get(key) != before.get(key)}


# Admin access ---------------------------------------------------------------------------------------------------------


async def _check_claim(attributes: Attributes[api.ResourceClaim]) -> None:
    spec = attributes.obj.get("spec") or {}
    await _check_admin_access(attributes, _exact_requests(spec), "spec.devices.requests")


async def _check_template(attributes: Attributes[api.ResourceClaimTemplate]) -> None:
    spec = (attributes.obj.get("spec") or {}).get("spec") or {}
    await _check_admin_access(attributes, _exact_requests(spec), "spec.devices.requests")


def _exact_requests(spec: api.ResourceClaimSpec) -> list[api.ExactDeviceRequest]:
    return [request.get("exactly") or {} for request in (spec.get("devices") or {}).get("requests") or ()]


async def _check_results(attributes: Attributes[api.ResourceClaim]) -> None:
    """Checks admin access in a new allocation. An existing allocation is immutable, and is not checked."""
    if not ((attributes.old or {}).get("status") or {}).get("allocation"):
        await _check_admin_access(attributes, claim_devices(attributes.obj), "status.allocation.devices.results")


async def _check_admin_access(
    attributes: Attributes, items: Sequence[api.ExactDeviceRequest | api.DeviceRequestAllocationResult], path: str
) -> None:
    index = next((index for index, item in enumerate(items) if item.get("adminAccess")), None)
    if index is None:
        return
    namespace = await attributes.find_namespace() or {"metadata": {}}
    if (namespace["metadata"].get("labels") or {}).get(ADMIN_ACCESS) != "true":
        message = f"admin access to devices requires the `{ADMIN_ACCESS}: true` label on the containing namespace"
        raise _reject(attributes, [forbidden(f"{path}[{index}].adminAccess", message)])
