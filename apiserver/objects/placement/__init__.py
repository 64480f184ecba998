"""What a pod needs, and where it fits: functions that the API server and its clients share.

nodes             node selectors, node affinity, taints and tolerations
resources         requests and limits of pods, QoS classes
resizing          what pods take from their nodes while they are being resized
restarts          whether a container that has exited is started again
node_features     what pods need that not all versions of the kubelet have
host_ports        ports of the node that pods use
references        the Secrets, ConfigMaps and claims that a pod uses
volumes           persistent volumes and claims for them
resource_claims   the claims for devices that a pod uses
devices           CEL selectors and taints of devices
services          where the connections to a Service go
quotas            how much of a ResourceQuota an object uses

They expect valid objects; the rules that make them valid are in objects/kinds.
"""

from __future__ import annotations

from apiserver.objects.placement.devices import MAX_SELECTOR_COST, device_selector, device_taints, rule_selects
from apiserver.objects.placement.host_ports import PORTS_TAKEN, have_conflict, host_ports
from apiserver.objects.placement.node_features import (
    DECLARED_FEATURES,
    features_to_resize,
    features_to_run,
    missing_features,
)
from apiserver.objects.placement.nodes import (
    HARD_EFFECTS,
    PREFERRED,
    REQUIRED,
    is_machine,
    named_nodes,
    node_matches,
    pod_affinity_terms,
    selector_matches,
    term_matches,
    tolerates,
    toleration_matches,
    topology_labels,
)
from apiserver.objects.placement.quotas import (
    QUOTAS_IGNORE,
    RESOURCE_CLAIMS,
    DeviceObjects,
    add_usage,
    counted_resources,
    is_in_scope,
    missing_amounts,
    usage_of,
)
from apiserver.objects.placement.references import (
    DELETION_COST,
    MIRROR,
    ObjectKey,
    named_parts,
    objects_of_pod,
    reference_name,
)
from apiserver.objects.placement.resizing import DEFERRED, INFEASIBLE, RESIZE_PENDING, allocated_spec, reserved_requests
from apiserver.objects.placement.resource_claims import (
    CLAIM_PROTECTION,
    EXTENDED_RESOURCE_CLAIM,
    POD_CLAIM_NAME,
    PodClaim,
    claim_devices,
    claim_names,
    extended_resource_claim,
    is_made_for,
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
    amounts_of,
    count_resources,
    default_requests,
    is_native,
    pod_amounts,
    pod_requests,
    qos_class,
    sum_amounts,
)
from apiserver.objects.placement.restarts import RESTART_ALL, can_restart_all, find_rule, is_started_again
from apiserver.objects.placement.services import HEADLESS, is_endpoint_ready, is_headless
from apiserver.objects.placement.volumes import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    NO_PROVISIONER,
    SELECTED_NODE,
    claim_of,
    find_mismatch,
    is_bound_claim,
    is_free_volume,
    is_kept_for,
    smallest_volume,
    volume_reaches,
    volume_suits,
    waits_for_pod,
)
