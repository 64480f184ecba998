"""Binding (v1): assigns a pod to a node. It is never stored.

Upstream: pkg/registry/core/pod/storage (BindingREST).
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.kinds.declare import declare

RESOURCE = declare("v1 bindings", api.Binding)
