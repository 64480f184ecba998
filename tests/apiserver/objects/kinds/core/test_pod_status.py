"""Validation of the ResourceClaim statuses of a pod."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import validation

test_validation = validation("""
Pod
spec.resourceClaims = [{"name": "gpu", "resourceClaimTemplateName": "t"}]
then status = {"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "p-gpu-x7"}]}

Pod
spec.resourceClaims = [{"name": "gpu", "resourceClaimTemplateName": "t"}]
then status = {"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "-"}, {"name": "gpu"}, {"name": "nic"}]}
> status.resourceClaimStatuses[0].resourceClaimName: Invalid value: "-": a lowercase RFC 1123 subdomain must consist of…
> status.resourceClaimStatuses[1].name: Duplicate value: "gpu"
> status.resourceClaimStatuses[2].name: Invalid value: "nic": must match the name of an entry in `spec.resourceClaims`

Pod
spec.containers = [{"name": "c", "image": "i", "resources": {"limits": {"example.com/gpu": "1"}}}]
then status = {"extendedResourceClaimStatus": {"resourceClaimName": "x", "requestMappings": [{"containerName": "c", "resourceName": "example.com/gpu", "requestName": "r"}]}}

Pod
spec.containers = [{"name": "c", "image": "i", "resources": {"limits": {"example.com/gpu": "1"}}}]
then status = {"extendedResourceClaimStatus": {"requestMappings": [{"containerName": "d", "requestName": "r"}, {"containerName": "c", "resourceName": "cpu", "requestName": "r"}]}}
> status.extendedResourceClaimStatus.requestMappings[0].containerName: Invalid value: "d": must match the name of an entry in spec.initContainers.name or spec.containers.name
> status.extendedResourceClaimStatus.requestMappings[1].resourceName: Invalid value: "cpu": must match the extended resource name of an entry in spec.initContainers.resources.requests or spec.containers.resources.requests
> status.extendedResourceClaimStatus.resourceClaimName: Required value

Pod
then status = {"extendedResourceClaimStatus": {"resourceClaimName": "x"}}
> status.extendedResourceClaimStatus.requestMappings: Required value: at least one request mapping is required
""")
