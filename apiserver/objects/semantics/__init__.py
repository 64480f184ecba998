"""What the fields of objects mean: the pure functions that the API server, scheduler, controllers and nodes share.

nodes               node selectors, node affinity, taints and tolerations
resources           requests and limits of pods, QoS classes
resizing            effective requests during an in-place resize
restarts            container restart policies and rules
node_features       node declared features that pods require
port_conflicts      host ports and their conflicts
references          the fields that name another object, such as the Secrets of a pod
volumes             matching of PersistentVolumes and PVCs
cloud_disks         the provisioners whose volumes are disks, and whether those lie in one zone
ordinals            the ordinals of a StatefulSet's pods
claim_templates     the volumes that a StatefulSet's claim templates give its pods
resource_claims     the ResourceClaims of a pod
devices             CEL selectors and taints of devices; device_expressions evaluates the selectors
services            headless Services, endpoint readiness and the addresses of ServiceCIDRs
routing             where a connection goes
dns_records         the DNS records of Services and pods
network_policies    whether NetworkPolicies allow a connection
mirroring           what is mirrored from custom Endpoints to EndpointSlices
sysctls             the sysctls that are safe
quotas              the ResourceQuota usage of an object
device_expressions  compiles and evaluates the CEL device selectors of DRA

These helpers expect valid objects; validation is in objects/kinds. Upstream: mostly k8s.io/component-helpers.
"""
