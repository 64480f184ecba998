"""The objects of a run. Those of a kind are made from one manifest, and key k of the model is the object `bench-<run>-<k>`.

The id of the run is in each name, so that runs do not collide. It is also in a label, which shows that an object is ours,
and by which the objects are deleted. An annotation holds the stamp of the last write. An update is a merge patch of that
annotation, which works for every kind.
"""

from __future__ import annotations

from typing import Any

from apiserver.client import Object
from apiserver.load.driver.allocations import remove_allocations
from apiserver.load.driver.isolation import RUN_LABEL, isolate
from apiserver.load.driver.pods import keep_off_nodes, unreal_node_name
from kvcluster.bench import LoadError, Model, Watched

SHARD_LABEL = "kvcluster/shard"
STAMP_ANNOTATION = "kvcluster/written"
PADDING_ANNOTATION = "kvcluster/padding"

BUILT_IN_MANIFESTS: dict[str, Object] = {
    "configmaps": {"apiVersion": "v1", "kind": "ConfigMap"},
    "secrets": {"apiVersion": "v1", "kind": "Secret"},
    "leases": {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {}},
    "pods": {"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "none", "image": "none"}]}},
}


class RunObjects:
    """Builds the objects of one kind, and the selectors for them. Raises LoadError if the data set is invalid.

    Args:
        kind: The number of the kind in the data set.
        namespace: The namespace of the plan.

    Attributes:
        is_built_in: Whether the manifest is ours, and not the user's.
        namespaces: The names of the run's namespaces.
        template: What all objects have in common.
        field_path: The field that has the shard of an object, or [] if no watcher selects by a field.
    """

    def __init__(self, model: Model, run_id: str, padding_bytes: int, kind: int = 0, namespace: str = "bench") -> None:
        data = model.data
        manifest = data.kinds[kind] if data.kinds else data.manifest or data.resource
        self.is_built_in = isinstance(manifest, str)
        if isinstance(manifest, str):
            if manifest not in BUILT_IN_MANIFESTS:
                names = ", ".join(BUILT_IN_MANIFESTS)
                raise LoadError(f"resource must be one of {names}, not {manifest!r}; any other kind needs a manifest")
            manifest = BUILT_IN_MANIFESTS[manifest]
        self.template = _build_template(manifest, run_id, padding_bytes)
        self.namespaces = [namespace]
        if data.namespaces > 1:
            self.namespaces = [f"{namespace}-{number}" for number in range(data.namespaces)]
        self._run_id = run_id
        self.run_selector = f"{RUN_LABEL}={run_id}"
        self.field_path: list[str] = []
        if any(group.watched == "field" for group in model.watchers):
            self.field_path = data.field_path.split(".")
            if self.field_path[0] in ("metadata", "status"):
                raise LoadError(f"field_path must not be in the {self.field_path[0]}; `watched: key` selects by name")
        self._data = data
        self._prefix = f"bench-{run_id[:8]}-"
        self._keys_by_name: dict[str, int] = {}
        """A cache, because each list has all names again."""

    def name(self, key: int) -> str:
        return f"{self._prefix}{key}"

    def namespace(self, key: int) -> str:
        return self.namespaces[self._data.find_part(key, len(self.namespaces))]

    def find_key(self, name: str) -> int | None:
        """Returns the key of an object of this run, and None for any other name."""
        if name in self._keys_by_name:
            return self._keys_by_name[name]
        number = name.removeprefix(self._prefix)
        if not (number.isascii() and number.isdigit() and len(number) < 20):
            return None
        key = int(number)
        if key >= self._data.keys or self.name(key) != name:
            return None
        self._keys_by_name[name] = key
        return key

    def build(self, key: int, stamp: int) -> Object:
        """Returns the object to create. It shares its unchanged parts with the template."""
        shard = self._data.find_part(key, self._data.shards)
        obj = _with_field(self.template, ["metadata", "name"], self.name(key))
        obj = _with_field(obj, ["metadata", "labels", SHARD_LABEL], str(shard))
        obj = _with_field(obj, ["metadata", "annotations", STAMP_ANNOTATION], str(stamp))
        if obj["kind"] == "Event" and "involvedObject" in obj:  # the server requires it to be in the Event's namespace
            obj = _with_field(obj, ["involvedObject", "namespace"], self.namespace(key))
        if self.field_path:
            obj = _with_field(obj, self.field_path, _field_value(shard))
        return obj

    @staticmethod
    def build_patch(stamp: int, preconditions: Object) -> Object:
        """Returns a merge patch. The server rejects it if the object has another `uid` or `resourceVersion` than given."""
        return {"metadata": {**preconditions, "annotations": {STAMP_ANNOTATION: str(stamp)}}}

    def is_ours(self, obj: Object) -> bool:
        return bool((obj["metadata"].get("labels") or {}).get(RUN_LABEL) == self._run_id)

    def selector(self, watched: Watched, keys: range) -> dict[str, str]:
        """Returns the query parameters that select the keys of a watcher."""
        if watched == "key":
            return {"fieldSelector": f"metadata.name={self.name(keys.start)}"}
        shard = self._data.find_part(keys.start, self._data.shards)
        if watched == "label":
            return {"labelSelector": f"{SHARD_LABEL}={shard}"}
        if watched == "field":
            return {"fieldSelector": f"{self._data.field_path}={_field_value(shard)}"}
        return {}


def _field_value(shard: int) -> str:
    """The field is usually spec.nodeName, so its value is never the name of a real node, whatever the field is."""
    return unreal_node_name(str(shard))


def _build_template(manifest: Object, run_id: str, padding_bytes: int) -> Object:
    """Of the manifest's metadata, only labels and annotations are kept. Owners or finalizers would hinder the cleanup."""
    template: Object = _copy_tree(manifest)
    if not all(isinstance(template.get(name), str) and template[name] for name in ("apiVersion", "kind")):
        raise LoadError("the manifest needs an apiVersion and a kind")
    template.pop("status", None)
    try:
        metadata = template.get("metadata") or {}
        template["metadata"] = {
            "labels": {**(metadata.get("labels") or {})},
            "annotations": {**(metadata.get("annotations") or {}), PADDING_ANNOTATION: "x" * padding_bytes},
        }
        remove_allocations(template)
        isolate(template, run_id)
        keep_off_nodes(template)
    except AttributeError, TypeError, ValueError:
        raise LoadError("the manifest's metadata, labels, annotations, selectors and ports must be mappings") from None
    return template


def _copy_tree(value: Any) -> Any:
    """Unlike `deepcopy`, it separates the fields that share a YAML anchor, such as a selector and its labels."""
    if isinstance(value, dict):
        return {name: _copy_tree(child) for name, child in value.items()}
    if isinstance(value, list):
        return [_copy_tree(child) for child in value]
    return value


def _with_field(obj: Any, path: list[str], value: str) -> Object:
    """Returns a copy of `obj` in which a field is set. Only the mappings on the path are copied."""
    copy = dict(obj) if isinstance(obj, dict) else {}
    name, *rest = path
    copy[name] = _with_field(copy.get(name), rest, value) if rest else value
    return copy
