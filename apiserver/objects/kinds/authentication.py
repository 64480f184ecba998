"""authentication.k8s.io/v1: TokenReview and SelfSubjectReview, which identify a user and are never stored.

Upstream: pkg/registry/authentication.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.kinds.declare import declare

RESOURCES = (
    declare("authentication.k8s.io/v1 selfsubjectreviews", api.SelfSubjectReview),
    declare("authentication.k8s.io/v1 tokenreviews", api.TokenReview),
)
