"""The endpoints and the address ranges of Services. Upstream: pkg/controller/endpointslice and its siblings.

endpoint_slice            the EndpointSlices of Services
endpoints                 the Endpoints of Services
endpoint_slice_mirroring  mirrors custom Endpoints to EndpointSlices
managed_slices            reads and writes the EndpointSlices of one manager
slice_plan                decides which slice each endpoint is in
backends                  finds the pods of a Service, and their ports
zone_hints                the hints of Topology Aware Routing
cidrs                     the readiness and the finalizer of ServiceCIDRs
"""
