"""Discovery and OpenAPI documents, which describe the served resources to clients.

Upstream: apiserver/pkg/endpoints/discovery, k8s.io/kube-openapi.
"""
