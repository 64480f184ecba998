"""Probes what a write to a subresource changes, one field at a time.

In testdata/subresources.txt, each line has an outcome and the changes (see changes.py) that have it:

    stored        the field has changed in the object
    ignored       the request succeeds, and the field is as before
    +FIELD        follows either of them if another field has changed, too
    400, 422, …   the request is rejected
    unknown       the recorded version of Kubernetes does not have the field

`PATH.*` stands for all changes below PATH that no other line names. The subresource "-" is the object itself, whose spec is not
probed here.
"""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Iterator
from itertools import count
from typing import Any

import yaml

from apiserver.client import Object
from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.builtin import BUILTIN
from apiserver.objects.kinds.schemas import types_of
from tests.apiserver.server.parity.api import NAMESPACE, TESTDATA, Api, Result, group_path
from tests.apiserver.server.parity.changes import changes_of

RECORDED = TESTDATA / "subresources.txt"
SAMPLES: dict[str, Object] = yaml.safe_load((TESTDATA / "samples.yaml").read_text())
UNKNOWN = "unknown"
ITSELF = "-"
_METADATA = {
    "labels": {"old": "old"},
    "annotations": {"old": "old"},
    "finalizers": ["example.com/old"],
    "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "old", "uid": "old"}],
}
_SCALE = "autoscaling.v1.Scale"
_ALWAYS_CHANGED = ("metadata.managedFields", "metadata.resourceVersion")

Outcomes = dict[str, str]
"""{name of a change, or a pattern: outcome}"""


def _merge(value: Any, patch: Any) -> Any:
    """Applies a JSON merge patch (RFC 7386) to a copy."""
    if not isinstance(patch, dict):
        return patch
    merged = dict(value) if isinstance(value, dict) else {}
    merged |= {key: _merge(merged.get(key), item) for key, item in patch.items()}
    return {key: item for key, item in merged.items() if patch.get(key, True) is not None}


class Prober:
    """Probes the subresources of one sample."""

    def __init__(self, api: Api, name: str) -> None:
        self._api = api
        self._sample = sample = SAMPLES[name]
        self._names = (f"{name}-{number}" for number in count())
        key = sample["apiVersion"], sample["kind"]
        resource = next((each for each in BUILTIN if (each.api_version, each.kind) == key), None)
        if resource is None:
            self._schema, self._subresources = (
                types_of(DEFAULT_VERSION).get(_SCALE),
                ["scale", "status"],
            )  # a Widget has the same fields
            scope = f"namespaces/{NAMESPACE}/widgets"
        else:
            self._schema = resource.schema
            self._subresources = [
                sub.name for sub in resource.subresources if "update" in sub.verbs and sub.name != "proxy"
            ]
            scope = f"namespaces/{NAMESPACE}/{resource.plural}" if resource.namespaced else resource.plural
        if name == "pods":
            self._subresources.append("binding")
        self._collection = f"{group_path(sample['apiVersion'])}/{scope}"

    async def probe(self) -> dict[str, Outcomes]:
        """The outcomes by subresource."""
        path = await self._create()
        return {
            name: await (
                self._probe_other_kind(name) if name in ("scale", "binding") else self._probe_same_kind(path, name)
            )
            for name in (ITSELF, *self._subresources)
        }

    async def _create(self) -> str:
        """Returns the path of a new object."""
        obj = _merge({"metadata": {**_METADATA, "name": next(self._names)}}, self._sample)
        await self._api.must("POST", self._collection, obj)
        path = f"{self._collection}/{obj['metadata']['name']}"
        if "status" in obj:
            await self._api.must("PATCH", f"{path}/status", {"status": obj["status"]})
        return path

    async def _probe_same_kind(self, path: str, subresource: str) -> Outcomes:
        """For subresources that take the object itself. A dry run shows the result."""
        target = path if subresource == ITSELF else f"{path}/{subresource}"
        outcomes, old = {}, await self._api.must("GET", path)
        for name, patch in changes_of(self._schema, old).items():
            if subresource == ITSELF and name.startswith("spec"):
                continue
            if subresource not in ("status", "approval") and name.startswith("status") and name.count(".") > 1:
                continue
            while True:
                result = await self._api.call("PUT", target, _merge(old, patch), dryRun="All", fieldValidation="Strict")
                if result.code != 409 or (current := await self._api.must("GET", path)) == old:
                    break
                old = current  # the server writes the status of CRDs and APIServices itself
            outcomes[name] = _outcome(name, result, old, result.body)
        return outcomes

    async def _probe_other_kind(self, subresource: str) -> Outcomes:
        """For a Scale or a Binding. Only a real write shows what happens to the object."""
        is_scale = subresource == "scale"
        schema = types_of(DEFAULT_VERSION).get(_SCALE if is_scale else "core.v1.Binding")
        outcomes = {}
        for name, patch in changes_of(schema, {"kind": subresource}).items():
            path = await self._create()
            old, target = await self._api.must("GET", path), f"{path}/{subresource}"
            if is_scale:
                method, body = "PUT", await self._api.must("GET", target)
            else:
                method, body = "POST", {"metadata": {"name": old["metadata"]["name"]}, "target": {"name": "node"}}
            result = await self._api.call(method, target, _merge(body, patch), fieldValidation="Strict")
            outcomes[name] = _outcome(name, result, old, await self._api.must("GET", path))
        return outcomes


def _outcome(change: str, result: Result, old: Object, new: Object) -> str:
    if result.code >= 300:
        return UNKNOWN if "unknown field" in result.body["message"] else str(result.code)
    own = ".".join(change.partition(":")[0].split(".")[:2])
    changed = sorted(set(_changed_fields(old, new)).difference(_ALWAYS_CHANGED))
    return "+".join(["stored" if own in changed else "ignored", *(field for field in changed if field != own)])


def _changed_fields(old: Object, new: Object) -> Iterator[str]:
    for section in ("metadata", "spec", "status"):
        before, after = old.get(section) or {}, new.get(section) or {}
        yield from (f"{section}.{field}" for field in {*before, *after} if before.get(field) != after.get(field))


def expected(recorded: Outcomes, change: str) -> str:
    """The recorded outcome of a change."""
    return recorded.get(change) or recorded[f"{change.partition('.')[0]}.*"]


def _compact(outcomes: Outcomes) -> Outcomes:
    """Replaces the changes that have the most frequent outcome in metadata, spec or status with a pattern."""
    compact = {}
    for section in dict.fromkeys(name.partition(".")[0] for name in outcomes):
        below = {name: outcome for name, outcome in outcomes.items() if name.startswith(f"{section}.")}
        usual = compact[f"{section}.*"] = Counter(below.values()).most_common(1)[0][0]
        compact |= {name: outcome for name, outcome in below.items() if outcome != usual}
    return compact


def save(tables: dict[str, dict[str, Outcomes]], version: str) -> None:
    blocks = [f"# Recorded from kube-apiserver {version}. See subresources.py."]
    for sample, by_subresource in tables.items():
        for subresource, outcomes in by_subresource.items():
            lines, compact = [f"{sample} {subresource}"], _compact(outcomes)
            for outcome in sorted(set(compact.values())):
                names = " ".join(name for name in compact if compact[name] == outcome)
                lines += [f"  {outcome:8} {line}" for line in textwrap.wrap(names, 120, break_long_words=False)]
            blocks.append("\n".join(lines))
    RECORDED.write_text("\n\n".join(blocks) + "\n")


def load() -> dict[str, dict[str, Outcomes]]:
    """The outcomes by sample and subresource."""
    tables: dict[str, dict[str, Outcomes]] = {}
    for block in RECORDED.read_text().split("\n\n")[1:]:
        (sample, subresource), *rows = (line.split() for line in block.splitlines())
        tables.setdefault(sample, {})[subresource] = {name: outcome for outcome, *names in rows for name in names}
    return tables
