"""authorization.k8s.io/v1: access reviews and rules reviews, which check permissions and are never stored.

Upstream: pkg/registry/authorization.
"""

from __future__ import annotations

from apiserver.objects.kinds.declare import declare

RESOURCES = (
    declare("authorization.k8s.io/v1 localsubjectaccessreviews"),
    declare("authorization.k8s.io/v1 selfsubjectaccessreviews"),
    declare("authorization.k8s.io/v1 selfsubjectrulesreviews"),
    declare("authorization.k8s.io/v1 subjectaccessreviews"),
)
