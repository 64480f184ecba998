"""Custom resources: decoding, defaulting, validation and tables for the resources that CRDs declare.

Upstream: apiextensions-apiserver/pkg/registry/customresource.
"""
