"""Dynamic resource allocation (DRA). Upstream: pkg/controller/resourceclaim and devicetainteviction.

resource_claims  creates ResourceClaims from templates, and deallocates them
taint_eviction   evicts pods whose devices have NoExecute taints
"""
