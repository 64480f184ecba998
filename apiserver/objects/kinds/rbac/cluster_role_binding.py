"""ClusterRoleBinding (rbac.authorization.k8s.io/v1): grants a ClusterRole to subjects cluster-wide.

Upstream: pkg/registry/rbac/clusterrolebinding.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.rbac.role_binding import TABLE, default_binding, validate_binding, validate_binding_update
from apiserver.objects.meta import check_path_segment

RESOURCE = declare(
    "rbac.authorization.k8s.io/v1 clusterrolebindings",
    api.ClusterRoleBinding,
    table=TABLE,
    check_name=check_path_segment,
    create_on_update=True,
    defaults=default_binding,
    validate=lambda binding: validate_binding(binding, ("ClusterRole",), namespaced=False),
    validate_update=validate_binding_update,
)
