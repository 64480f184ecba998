"""Reads the samples, and finds the CRD and the companions of each.

Each custom resource of a source is a sample. Its *companions* are applied before it: the built-in objects of that source,
such as a Secret, and the custom resources that it names, such as the queue of a job.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.client import Manifests, Object, load_manifests
from apiserver.explore.differences import ObjectName
from apiserver.explore.results import ExplorationError


class Sample(NamedTuple):
    """A custom resource whose properties are checked.

    Attributes:
        label: Its name in ids, such as "site/blog".
        obj: The object, with a name, and with a namespace unless it is cluster-scoped.
        plural: The plural of its resource.
        schema: The openAPIV3Schema of its version.
        companions: The objects that are applied before it, in order.
        has_versions: Whether its CRD serves several versions.
        file: A file that has exactly the companions and the sample; "" if there is none.
    """

    label: str
    obj: Object
    plural: str
    schema: Object
    companions: Sequence[Object]
    has_versions: bool = False
    file: str = ""

    @property
    def name(self) -> ObjectName:
        return identify(self.obj)

    @property
    def resource(self) -> str:
        """Its resource for a client, such as "example.com/v1/sites"."""
        return f"{self.obj['apiVersion']}/{self.plural}"

    def build_step(self, method: str, obj: Object | None = None) -> Object:
        """Returns the beginning of a step for the sample, or for another object of its kind. The step uses its version."""
        name, version = identify(obj or self.obj), self.obj["apiVersion"].rpartition("/")[2]
        resource = ".".join([self.plural, *[version] * self.has_versions, name.group])
        return name_in_step(method, f"{resource}/{name.name}", name.namespace)


def name_in_step(method: str, reference: str, namespace: str) -> Object:
    """Returns the keys with which a step names its object."""
    return {method: reference} | ({} if namespace in ("", "default") else {"namespace": namespace})


def identify(obj: Object) -> ObjectName:
    """Returns the name of an object of a manifest."""
    metadata = obj.get("metadata") or {}
    group = obj["apiVersion"].rpartition("/")[0]
    return ObjectName(obj["kind"], metadata.get("namespace", ""), metadata.get("name", ""), group)


def build_namespace(name: str) -> Object:
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def read_samples(sources: Manifests, crds: Sequence[Object], namespaces: Collection[str]) -> list[Sample]:
    """Returns the samples of one source or several.

    Args:
        sources: What `apply` accepts. Each path in a list is a source of its own; objects in a list form one together.
        crds: The CRDs of the cluster.
        namespaces: The namespaces that exist. Any other that an object needs becomes a companion.

    Raises:
        ManifestError: A source cannot be read.
        ExplorationError: A source has no custom resource with a CRD.
    """
    is_list = isinstance(sources, list | tuple) and all(isinstance(source, str | Path) for source in sources)
    by_kind = {(crd["spec"]["group"], crd["spec"]["names"]["kind"]): crd for crd in crds}
    samples: list[Sample] = []
    labels: Counter[str] = Counter()
    for source in sources if is_list else [sources]:  # type: ignore[union-attr]
        for sample in _read_source(source, by_kind, namespaces):
            labels[sample.label] += 1  # one for each version of the API, for example
            suffix = f"+{labels[sample.label]}" if labels[sample.label] > 1 else ""
            samples.append(sample._replace(label=sample.label + suffix))
    return samples


def _read_source(source: Any, crds: Mapping[tuple[str, str], Object], namespaces: Collection[str]) -> Iterator[Sample]:
    written = load_manifests(source)
    objects = [_drop_nulls(obj) if identify(obj).group_kind in crds else obj for obj in written]
    custom = [_complete(obj, crd) for obj in objects if (crd := crds.get(identify(obj).group_kind))]
    others = [obj for obj in objects if identify(obj).group_kind not in crds]
    if not custom:
        kinds = ", ".join(dict.fromkeys(f"{obj['kind']} of {obj['apiVersion']}" for obj in objects)) or "nothing"
        raise ExplorationError(f"the sample has no CRD: it is {kinds}; add the CRD to the setup")
    for obj in custom:
        name = identify(obj)
        spec, version = crds[name.group_kind]["spec"], obj["apiVersion"].rpartition("/")[2]
        served = {entry["name"]: entry for entry in spec["versions"] if entry["served"]}
        if version not in served:
            raise ExplorationError(f"the sample {name} has the version {version}, which its CRD does not serve")
        companions = [*sorted(others, key=lambda other: other["kind"] != "Namespace"), *_find_named(obj, custom, [obj])]
        file = _find_file(source, objects == written and len(objects) == len(companions) + 1)
        known = {"", *namespaces, *(identify(other).name for other in others if other["kind"] == "Namespace")}
        if absent := sorted({identify(other).namespace for other in (*companions, obj)} - known):
            companions, file = [*map(build_namespace, absent), *companions], ""
        schema = served[version]["schema"]["openAPIV3Schema"]
        label = f"{name.kind.lower()}/{name.name}"
        yield Sample(label, obj, spec["names"]["plural"], schema, companions, len(served) > 1, file)


def _drop_nulls(value: Any) -> Any:
    """Kubebuilder scaffolds `spec:` without a value. `kubectl apply` accepts that, but server-side apply does not."""
    if isinstance(value, dict):
        return {key: _drop_nulls(member) for key, member in value.items() if member is not None}
    return [*map(_drop_nulls, value)] if isinstance(value, list) else value


def _complete(obj: Object, crd: Object) -> Object:
    """Gives an object a fixed name, so that steps can refer to it, and the namespace that it will have."""
    metadata = dict(obj.get("metadata") or {})
    prefix, namespace = metadata.pop("generateName", ""), metadata.pop("namespace", "")
    metadata.setdefault("name", f"{prefix}sample")
    if crd["spec"]["scope"] == "Namespaced":
        metadata["namespace"] = namespace or "default"
    return {**obj, "metadata": metadata}


def _find_named(obj: Object, candidates: Sequence[Object], seen: list[Object]) -> Iterator[Object]:
    """Yields the objects of other kinds that an object names, directly or not. Each follows those that it names."""
    metadata = obj["metadata"]
    values = set(_walk_strings([{**obj, "metadata": metadata.get("labels")}, metadata.get("annotations")]))
    for other in candidates:
        if other["metadata"]["name"] in values and other["kind"] != obj["kind"] and other not in seen:
            seen.append(other)
            yield from _find_named(other, candidates, seen)
            yield other


def _walk_strings(value: Any) -> Iterator[str]:
    """Yields the strings in a value, without the keys of its maps."""
    if isinstance(value, str):
        yield value
    for member in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
        yield from _walk_strings(member)


def _find_file(source: Any, is_whole: bool) -> str:
    """Returns the path of a source for printed steps: relative if it is below the working directory."""
    if not is_whole or not isinstance(source, str | Path) or not os.path.exists(source):
        return ""
    path = Path(source).absolute()
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)
