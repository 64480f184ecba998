"""rbac.authorization.k8s.io/v1: the roles and role bindings of RBAC.

Upstream: pkg/apis/rbac.
"""
