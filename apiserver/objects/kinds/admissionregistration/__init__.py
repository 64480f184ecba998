"""admissionregistration.k8s.io/v1: configurations of admission webhooks and admission policies.

Upstream: pkg/apis/admissionregistration.
"""
