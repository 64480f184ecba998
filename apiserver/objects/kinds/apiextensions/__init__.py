"""apiextensions.k8s.io/v1: CustomResourceDefinitions (CRDs).

Upstream: apiextensions-apiserver/pkg/apis/apiextensions.
"""
