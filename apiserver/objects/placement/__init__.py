"""Helpers for pod resources and placement that the API server, scheduler, controllers and nodes share.

nodes             node selectors, node affinity, taints and tolerations
resources         requests and limits of pods, QoS classes
resizing          effective requests during an in-place resize
restarts          container restart policies and rules
node_features     node declared features that pods require
port_conflicts    host ports and their conflicts
references        the fields that name another object, such as the Secrets of a pod
volumes           matching of PersistentVolumes and PVCs
resource_claims   the ResourceClaims of a pod
devices           CEL selectors and taints of devices
services          headless Services, endpoint readiness and the addresses of ServiceCIDRs
sysctls           the sysctls that are safe
quotas            the ResourceQuota usage of an object

These helpers expect valid objects; validation is in objects/kinds. Upstream: mostly k8s.io/component-helpers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.objects.placement.devices import MAX_SELECTOR_COST, device_selector, device_taints, rule_selects
    from apiserver.objects.placement.node_features import (
        declared_features_status,
        features_to_resize,
        missing_features,
        required_features,
    )
    from apiserver.objects.placement.nodes import (
        HARD_EFFECTS,
        PREFERRED,
        REQUIRED,
        affinity_node_names,
        is_external_node,
        node_matches,
        pod_affinity_terms,
        selector_matches,
        term_matches,
        tolerates,
        toleration_matches,
        topology_labels,
    )
    from apiserver.objects.placement.port_conflicts import PORT_CONFLICT, have_conflict, host_ports
    from apiserver.objects.placement.quotas import (
        QUOTAS_IGNORE,
        RESOURCE_CLAIMS,
        DeviceObjects,
        add_usage,
        counted_resources,
        is_in_scope,
        missing_quantities,
        usage_of,
    )
    from apiserver.objects.placement.references import (
        DELETION_COST,
        MIRROR,
        REFERENCE_FIELDS,
        Need,
        ObjectKey,
        Reference,
        find_references,
        objects_of_pod,
    )
    from apiserver.objects.placement.resizing import (
        DEFERRED,
        INFEASIBLE,
        RESIZE_PENDING,
        allocated_spec,
        reserved_requests,
    )
    from apiserver.objects.placement.resource_claims import (
        CLAIM_PROTECTION,
        EXTENDED_RESOURCE_CLAIM,
        POD_CLAIM_NAME,
        PodClaim,
        claim_devices,
        claim_names,
        extended_resource_claim,
        is_owned_by_pod,
        is_reserved_for,
        pod_claims,
        reservation,
        uses_claims,
    )
    from apiserver.objects.placement.resources import (
        CLASS_RESOURCES,
        HUGE_PAGES,
        POD_RESOURCES,
        Resources,
        default_requests,
        is_native,
        parse_resource_list,
        pod_quantities,
        pod_requests,
        qos_class,
        resource_list_of,
        sum_container_quantities,
    )
    from apiserver.objects.placement.restarts import RESTART_ALL, can_restart_all, find_rule, should_restart
    from apiserver.objects.placement.services import (
        HEADLESS,
        IP_ALLOCATOR,
        IP_MANAGED_BY,
        SERVICE_CIDR_FINALIZER,
        Network,
        assignable_offsets,
        is_assignable,
        is_endpoint_ready,
        is_headless,
        networks_of,
    )
    from apiserver.objects.placement.volumes import (
        BETA_CLASS,
        BIND_COMPLETED,
        BOUND_BY_CONTROLLER,
        LOCAL_PROVISIONER,
        NO_PROVISIONER,
        PROVISIONED_BY,
        SELECTED_NODE,
        claims_of,
        describe_multi_attach,
        find_mismatch,
        has_access_modes,
        has_volume_mode,
        is_bound_claim,
        is_for_one_node,
        is_free_volume,
        is_prebound_to,
        pvc_name_of,
        requested_size,
        size_of_volume,
        smallest_volume,
        storage_class_of,
        volume_fits_node,
        volume_matches_claim,
        waits_for_first_consumer,
    )
else:  # most importers need one or two of the modules
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.objects.placement.devices": [
                "MAX_SELECTOR_COST",
                "device_selector",
                "device_taints",
                "rule_selects",
            ],
            "apiserver.objects.placement.port_conflicts": ["PORT_CONFLICT", "have_conflict", "host_ports"],
            "apiserver.objects.placement.node_features": [
                "declared_features_status",
                "features_to_resize",
                "missing_features",
                "required_features",
            ],
            "apiserver.objects.placement.nodes": [
                "HARD_EFFECTS",
                "PREFERRED",
                "REQUIRED",
                "affinity_node_names",
                "is_external_node",
                "node_matches",
                "pod_affinity_terms",
                "selector_matches",
                "term_matches",
                "tolerates",
                "toleration_matches",
                "topology_labels",
            ],
            "apiserver.objects.placement.quotas": [
                "QUOTAS_IGNORE",
                "RESOURCE_CLAIMS",
                "DeviceObjects",
                "add_usage",
                "counted_resources",
                "is_in_scope",
                "missing_quantities",
                "usage_of",
            ],
            "apiserver.objects.placement.references": [
                "DELETION_COST",
                "MIRROR",
                "REFERENCE_FIELDS",
                "Need",
                "ObjectKey",
                "Reference",
                "find_references",
                "objects_of_pod",
            ],
            "apiserver.objects.placement.resizing": [
                "DEFERRED",
                "INFEASIBLE",
                "RESIZE_PENDING",
                "allocated_spec",
                "reserved_requests",
            ],
            "apiserver.objects.placement.resource_claims": [
                "CLAIM_PROTECTION",
                "EXTENDED_RESOURCE_CLAIM",
                "POD_CLAIM_NAME",
                "PodClaim",
                "claim_devices",
                "claim_names",
                "extended_resource_claim",
                "is_owned_by_pod",
                "is_reserved_for",
                "pod_claims",
                "reservation",
                "uses_claims",
            ],
            "apiserver.objects.placement.resources": [
                "CLASS_RESOURCES",
                "HUGE_PAGES",
                "POD_RESOURCES",
                "Resources",
                "default_requests",
                "is_native",
                "parse_resource_list",
                "pod_quantities",
                "pod_requests",
                "qos_class",
                "resource_list_of",
                "sum_container_quantities",
            ],
            "apiserver.objects.placement.restarts": ["RESTART_ALL", "can_restart_all", "find_rule", "should_restart"],
            "apiserver.objects.placement.services": [
                "HEADLESS",
                "IP_ALLOCATOR",
                "IP_MANAGED_BY",
                "SERVICE_CIDR_FINALIZER",
                "Network",
                "assignable_offsets",
                "is_assignable",
                "is_endpoint_ready",
                "is_headless",
                "networks_of",
            ],
            "apiserver.objects.placement.volumes": [
                "BETA_CLASS",
                "BIND_COMPLETED",
                "BOUND_BY_CONTROLLER",
                "LOCAL_PROVISIONER",
                "NO_PROVISIONER",
                "PROVISIONED_BY",
                "SELECTED_NODE",
                "claims_of",
                "describe_multi_attach",
                "find_mismatch",
                "has_access_modes",
                "has_volume_mode",
                "is_bound_claim",
                "is_for_one_node",
                "is_free_volume",
                "is_prebound_to",
                "pvc_name_of",
                "requested_size",
                "size_of_volume",
                "smallest_volume",
                "storage_class_of",
                "volume_fits_node",
                "volume_matches_claim",
                "waits_for_first_consumer",
            ],
        },
    )
