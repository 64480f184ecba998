"""Records the states of runs without an operator, for the tests of the comparison."""

from __future__ import annotations

import asyncio
import itertools
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.cluster_copy import vary_snapshot
from apiserver.explore.comparing.end_state import EndState, StateRecorder
from apiserver.testing.local_backend import LocalBackend
from kvcluster.virtual_time.virtual_clock import VirtualClock

Action = Object | str | Callable[[Object], Object]
"""An object to apply, the name of one to delete, or a function that makes an object from the previous one.

In a name, `{name}` is that of the previous object.
"""
Play = Callable[..., EndState]

STRINGS = {"type": "array", "items": {"type": "string"}}
OPEN = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
LISTS = {
    "plain": STRINGS,
    "atomic": {**STRINGS, "x-kubernetes-list-type": "atomic"},
    "set": {**STRINGS, "x-kubernetes-list-type": "set"},
}
NUMBERS = {
    "counts": {"type": "object", "additionalProperties": {"type": "integer"}},
    "port": {"x-kubernetes-int-or-string": True},
    "quota": {"x-kubernetes-int-or-string": True, "pattern": "^[0-9.]+([KMGTPE]i|[numkMGTPE])?$"},
}


def crd(kind: str) -> Object:
    plural, part = f"{kind.lower()}s", {**OPEN, "properties": LISTS | NUMBERS}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": part, "status": part}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


@contextmanager
def player() -> Iterator[Play]:
    """Yields a function that runs actions as the steps of a run, on a cluster with a seed, and returns the state."""
    clock = VirtualClock("manual")
    cluster = LocalBackend(nodes=2, seed=1, time=clock, apply=[crd("Site"), crd("Service")])
    numbers = itertools.count()

    async def start() -> None:
        await cluster.start()
        await cluster.wait_ready()
        await cluster.snapshots.set_baseline()

    async def run(actions: tuple[Action, ...], tolerances: Tolerances | None) -> EndState:
        await cluster.snapshots.restore(vary_snapshot(cluster.snapshots.baseline, next(numbers)))
        async with StateRecorder(cluster, tolerances) as recorder:
            last: Object = {}
            for action in actions:
                if isinstance(action, str):
                    await cluster.objects.delete(action.format(**last.get("metadata", {})), wait=False)
                else:
                    (last,) = await cluster.objects.apply(action(last) if callable(action) else action)
                await clock.advance(3)
            return await recorder.read()

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(start())
        yield lambda *actions, tolerances=None: runner.run(run(actions, tolerances))
        runner.run(cluster.stop())


def manifest(api_version: str, kind: str, name: str = "blog", **fields: Any) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def site(metadata: Object | None = None, spec: Object | None = None, **status: Any) -> Object:
    fields = {"metadata": {"name": "blog", **(metadata or {})}, "spec": spec or {}, "status": status}
    return manifest("example.com/v1", "Site") | fields


def secret(**data: str) -> Object:
    return manifest("v1", "Secret", "login", stringData=data)


def role(**verbs: str) -> Object:
    rules = [{"apiGroups": [""], "resources": [resource], "verbs": [verb]} for resource, verb in verbs.items()]
    return manifest("rbac.authorization.k8s.io/v1", "Role", rules=rules)


def network_policy(*ingress: Object) -> Object:
    return manifest("networking.k8s.io/v1", "NetworkPolicy", spec={"podSelector": {}, "ingress": list(ingress)})


def random_word() -> str:
    return f"x{uuid.uuid4().hex[:12]}"
