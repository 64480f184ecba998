"""TaintNodesByCondition admission plugin: taints new nodes until a controller sees that they are ready.

Simulated nodes are ready when they register, so they are not tainted. Removing the taint would double the cost of
registering a node.

Upstream: plugin/pkg/admission/nodetaint.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.meta import is_condition_true
from apiserver.objects.semantics.nodes import is_external_node
from apiserver.server.admission.chain import CREATE, Attributes, Plugin, PluginStep

TAINT: api.Taint = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}


async def _taint(attributes: Attributes[api.Node]) -> None:
    if is_condition_true(attributes.obj, "Ready") and not is_external_node(attributes.obj):
        return
    taints = attributes.obj.setdefault("spec", {}).setdefault("taints", [])
    if not any(taint.get("key") == TAINT["key"] and taint.get("effect") == TAINT["effect"] for taint in taints):
        taints.append(TAINT.copy())


NODE_TAINTS = Plugin("TaintNodesByCondition", (PluginStep(_taint, (CREATE,), ("nodes",)),))
