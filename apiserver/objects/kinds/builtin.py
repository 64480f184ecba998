"""The catalog of built-in kinds: all resources that Kubernetes serves by default.

To add a kind, write its module and add the module's name to MODULES.

Upstream: pkg/controlplane/instance.go (the enabled resources and their storage providers).
"""

from __future__ import annotations

from functools import cache
from importlib import import_module

from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.declare import redeclare
from apiserver.objects.kinds.resource import Resource

MODULES = {
    "": "authentication authorization storagemigration",
    "admissionregistration": "mutating_admission_policy mutating_admission_policy_binding "
    "mutating_webhook_configuration validating_admission_policy validating_admission_policy_binding "
    "validating_webhook_configuration",
    "apiextensions": "custom_resource_definition",
    "apiregistration": "api_service",
    "apps": "controller_revision daemon_set deployment replica_set stateful_set",
    "autoscaling": "horizontal_pod_autoscaler horizontal_pod_autoscaler_v1",
    "batch": "cron_job job",
    "certificates": "certificate_signing_request cluster_trust_bundle pod_certificate_request",
    "coordination": "lease",
    "core": "binding component_status config_map endpoints event limit_range namespace node persistent_volume "
    "persistent_volume_claim pod pod_template replication_controller resource_quota secret service service_account",
    "devices": "device_class device_taint_rule resource_claim resource_claim_template resource_slice",
    "discovery": "endpoint_slice",
    "events": "event",
    "flowcontrol": "flow_schema priority_level_configuration",
    "networking": "ingress ingress_class ip_address network_policy service_cidr",
    "node": "runtime_class",
    "policy": "pod_disruption_budget",
    "rbac": "cluster_role cluster_role_binding role role_binding",
    "scheduling": "priority_class",
    "storage": "csi_driver csi_node csi_storage_capacity storage_class volume_attachment volume_attributes_class",
}
"""Maps each directory to its modules that declare a RESOURCE or RESOURCES."""


def _resources(name: str) -> tuple[Resource, ...]:
    module = import_module(f"apiserver.objects.kinds.{name}")
    return getattr(module, "RESOURCES", None) or (module.RESOURCE,)


BUILTIN = tuple(
    resource
    for directory, names in MODULES.items()
    for name in names.split()
    for resource in _resources(f"{directory}.{name}".removeprefix("."))
)

catalog = Catalog(BUILTIN)
"""The catalog of the newest version, which has the kinds of all versions."""


@cache
def catalog_of(version: str) -> Catalog:
    """Returns the catalog of a Kubernetes version, such as "1.34"."""
    return catalog if version == DEFAULT_VERSION else Catalog(redeclare(BUILTIN, version))
