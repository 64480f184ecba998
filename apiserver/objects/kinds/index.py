"""The index of built-in kinds: what a server must know about a kind before it loads the kind's module.

That is enough for routing, discovery, OpenAPI and storage. Kind, scope, verbs, short names, categories and subresources
come from `resources.json`, which `make kinds` generates from published packages. To add a kind, write its module and add
a line to KINDS.

Upstream: pkg/controlplane/instance.go (the enabled resources and their storage providers).
"""

from __future__ import annotations

from functools import cache
from typing import Any, NamedTuple

from apiserver.objects.kinds.resource import Subresource
from apiserver.objects.meta import load_table


class Kind(NamedTuple):
    """Where a built-in kind is declared and stored.

    Attributes:
        module: The module below this package whose RESOURCE or RESOURCES declares it.
        storage_name: The resource's name in store keys; by default the plural.
        lifetime_s: The TTL of its objects since their last write; 0 for none.
        hub: For a view, the name of the resource that stores its objects. The hub comes first in KINDS.
    """

    module: str
    storage_name: str = ""
    lifetime_s: int = 0
    hub: str = ""


KINDS = {
    "authentication.k8s.io/v1 selfsubjectreviews": Kind("authentication"),
    "authentication.k8s.io/v1 tokenreviews": Kind("authentication"),
    "authorization.k8s.io/v1 localsubjectaccessreviews": Kind("authorization"),
    "authorization.k8s.io/v1 selfsubjectaccessreviews": Kind("authorization"),
    "authorization.k8s.io/v1 selfsubjectrulesreviews": Kind("authorization"),
    "authorization.k8s.io/v1 subjectaccessreviews": Kind("authorization"),
    "storagemigration.k8s.io/v1 storageversionmigrations": Kind("storagemigration"),
    "admissionregistration.k8s.io/v1 mutatingadmissionpolicies": Kind(
        "admissionregistration.mutating_admission_policy"
    ),
    "admissionregistration.k8s.io/v1 mutatingadmissionpolicybindings": Kind(
        "admissionregistration.mutating_admission_policy_binding"
    ),
    "admissionregistration.k8s.io/v1 mutatingwebhookconfigurations": Kind(
        "admissionregistration.mutating_webhook_configuration"
    ),
    "admissionregistration.k8s.io/v1 validatingadmissionpolicies": Kind(
        "admissionregistration.validating_admission_policy"
    ),
    "admissionregistration.k8s.io/v1 validatingadmissionpolicybindings": Kind(
        "admissionregistration.validating_admission_policy_binding"
    ),
    "admissionregistration.k8s.io/v1 validatingwebhookconfigurations": Kind(
        "admissionregistration.validating_webhook_configuration"
    ),
    "apiextensions.k8s.io/v1 customresourcedefinitions": Kind(
        "apiextensions.custom_resource_definition", storage_name="apiextensions.k8s.io/customresourcedefinitions"
    ),
    "apiregistration.k8s.io/v1 apiservices": Kind(
        "apiregistration.api_service", storage_name="apiregistration.k8s.io/apiservices"
    ),
    "apps/v1 controllerrevisions": Kind("apps.controller_revision"),
    "apps/v1 daemonsets": Kind("apps.daemon_set"),
    "apps/v1 deployments": Kind("apps.deployment"),
    "apps/v1 replicasets": Kind("apps.replica_set"),
    "apps/v1 statefulsets": Kind("apps.stateful_set"),
    "autoscaling/v2 horizontalpodautoscalers": Kind("autoscaling.horizontal_pod_autoscaler"),
    "autoscaling/v1 horizontalpodautoscalers": Kind(
        "autoscaling.horizontal_pod_autoscaler_v1", hub="autoscaling/v2 horizontalpodautoscalers"
    ),
    "batch/v1 cronjobs": Kind("batch.cron_job"),
    "batch/v1 jobs": Kind("batch.job"),
    "certificates.k8s.io/v1 certificatesigningrequests": Kind("certificates.certificate_signing_request"),
    "certificates.k8s.io/v1 clustertrustbundles": Kind("certificates.cluster_trust_bundle"),
    "certificates.k8s.io/v1 podcertificaterequests": Kind("certificates.pod_certificate_request"),
    "coordination.k8s.io/v1 leases": Kind("coordination.lease"),
    "v1 bindings": Kind("core.binding"),
    "v1 componentstatuses": Kind("core.component_status"),
    "v1 configmaps": Kind("core.config_map"),
    "v1 endpoints": Kind("core.endpoints", storage_name="services/endpoints"),
    "v1 events": Kind("core.event", lifetime_s=3600),
    "v1 limitranges": Kind("core.limit_range"),
    "v1 namespaces": Kind("core.namespace"),
    "v1 nodes": Kind("core.node", storage_name="minions"),
    "v1 persistentvolumes": Kind("core.persistent_volume"),
    "v1 persistentvolumeclaims": Kind("core.persistent_volume_claim"),
    "v1 pods": Kind("core.pod"),
    "v1 podtemplates": Kind("core.pod_template"),
    "v1 replicationcontrollers": Kind("core.replication_controller", storage_name="controllers"),
    "v1 resourcequotas": Kind("core.resource_quota"),
    "v1 secrets": Kind("core.secret"),
    "v1 services": Kind("core.service", storage_name="services/specs"),
    "v1 serviceaccounts": Kind("core.service_account"),
    "resource.k8s.io/v1 deviceclasses": Kind("devices.device_class"),
    "resource.k8s.io/v1 devicetaintrules": Kind("devices.device_taint_rule"),
    "resource.k8s.io/v1 resourceclaims": Kind("devices.resource_claim"),
    "resource.k8s.io/v1 resourceclaimtemplates": Kind("devices.resource_claim_template"),
    "resource.k8s.io/v1 resourceslices": Kind("devices.resource_slice"),
    "discovery.k8s.io/v1 endpointslices": Kind("discovery.endpoint_slice"),
    "events.k8s.io/v1 events": Kind("events.event", hub="v1 events"),
    "flowcontrol.apiserver.k8s.io/v1 flowschemas": Kind("flowcontrol.flow_schema"),
    "flowcontrol.apiserver.k8s.io/v1 prioritylevelconfigurations": Kind("flowcontrol.priority_level_configuration"),
    "networking.k8s.io/v1 ingresses": Kind("networking.ingress", storage_name="ingress"),
    "networking.k8s.io/v1 ingressclasses": Kind("networking.ingress_class"),
    "networking.k8s.io/v1 ipaddresses": Kind("networking.ip_address"),
    "networking.k8s.io/v1 networkpolicies": Kind("networking.network_policy"),
    "networking.k8s.io/v1 servicecidrs": Kind("networking.service_cidr"),
    "node.k8s.io/v1 runtimeclasses": Kind("node.runtime_class"),
    "policy/v1 poddisruptionbudgets": Kind("policy.pod_disruption_budget"),
    "rbac.authorization.k8s.io/v1 clusterroles": Kind("rbac.cluster_role"),
    "rbac.authorization.k8s.io/v1 clusterrolebindings": Kind("rbac.cluster_role_binding"),
    "rbac.authorization.k8s.io/v1 roles": Kind("rbac.role"),
    "rbac.authorization.k8s.io/v1 rolebindings": Kind("rbac.role_binding"),
    "scheduling.k8s.io/v1 priorityclasses": Kind("scheduling.priority_class"),
    "storage.k8s.io/v1 csidrivers": Kind("storage.csi_driver"),
    "storage.k8s.io/v1 csinodes": Kind("storage.csi_node"),
    "storage.k8s.io/v1 csistoragecapacities": Kind("storage.csi_storage_capacity"),
    "storage.k8s.io/v1 storageclasses": Kind("storage.storage_class"),
    "storage.k8s.io/v1 volumeattachments": Kind("storage.volume_attachment"),
    "storage.k8s.io/v1 volumeattributesclasses": Kind("storage.volume_attributes_class"),
}
"""The kinds of all versions of Kubernetes, by "<group>/<version> <plural>", or "<version> <plural>" for the core group."""

# OpenAPI needs the next two facts about every kind, and must not import all modules for them. The modules decide these
# facts, and test_openapi.py checks that the tables agree with the modules.
DELETED_GRACEFULLY = ("v1 pods",)
"""The kinds that have the hook `grace_s`."""
FIELD_LABEL_NAMES = {
    "v1 events": (
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.resourceVersion",
        "involvedObject.fieldPath",
        "reason",
        "reportingComponent",
        "source",
        "type",
    ),
    "v1 namespaces": ("status.phase",),
    "v1 nodes": ("spec.unschedulable",),
    "v1 pods": (
        "spec.nodeName",
        "spec.host",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.podIPs",
        "status.nominatedNodeName",
    ),
    "v1 replicationcontrollers": ("status.replicas",),
    "v1 secrets": ("type",),
    "v1 services": ("spec.clusterIP", "spec.type"),
    "events.k8s.io/v1 events": (
        "regarding.kind",
        "regarding.namespace",
        "regarding.name",
        "regarding.uid",
        "regarding.apiVersion",
        "regarding.resourceVersion",
        "regarding.fieldPath",
        "reason",
        "reportingController",
        "type",
    ),
    "batch/v1 jobs": ("status.successful",),
    "certificates.k8s.io/v1 certificatesigningrequests": ("spec.signerName",),
    "certificates.k8s.io/v1 clustertrustbundles": ("spec.signerName",),
    "certificates.k8s.io/v1 podcertificaterequests": ("spec.signerName", "spec.podName", "spec.nodeName"),
    "resource.k8s.io/v1 resourceslices": ("spec.nodeName", "spec.driver", "spec.pool.name"),
}
"""The keys of `field_labels`, for the kinds that have any. They are part of the hashes of OpenAPI documents."""


@cache
def _discovery(kubernetes_version: str) -> dict[str, dict[str, Any]]:
    return load_table("apiserver.objects.kinds", "resources.json", "resources", kubernetes_version)


def is_served(name: str, kubernetes_version: str) -> bool:
    """Returns whether a version of Kubernetes has the resource."""
    return name in _discovery(kubernetes_version)


def read_index(name: str, kubernetes_version: str) -> dict[str, Any]:
    """Returns the fields of `Resource` that need no module. Raises KeyError if there is no such resource."""
    group_version, _, plural = name.partition(" ")
    group, _, version = group_version.rpartition("/")
    discovery, stored = _discovery(kubernetes_version)[name], KINDS[KINDS[name].hub or name]
    subresources = discovery.get("subresources", {})
    return {
        "group": group,
        "version": version,
        "plural": plural,
        "kubernetes_version": kubernetes_version,
        "kind": discovery["kind"],
        "singular": discovery["singular"],
        "namespaced": discovery.get("namespaced", False),
        "verbs": tuple(discovery["verbs"]),
        "short_names": tuple(discovery.get("shortNames", ())),
        "categories": tuple(discovery.get("categories", ())),
        "subresources": tuple(
            Subresource(subresource, kind, tuple(verbs), own_group, own_version)
            for subresource, (kind, verbs, own_group, own_version) in subresources.items()
        ),
        "has_status": "status" in subresources,
        "storage_prefix": f"/registry/{stored.storage_name or plural}",
        "lifetime_s": stored.lifetime_s,
        "is_virtual": "watch" not in discovery["verbs"],
        "schema_name": f"{group.partition('.')[0] or 'core'}.{version}.{discovery['kind']}",
        "custom_list_kind": "",
        "openapi_schema": None,
        "is_custom": False,
        "is_terminating": False,
    }
