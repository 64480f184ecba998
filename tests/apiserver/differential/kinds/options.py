"""Generates the options of requests: query parameters and the header Accept."""

from __future__ import annotations

from urllib.parse import urlencode

from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.kinds.session import JSON

Query = list[tuple[str, str]]

MANAGERS = ["one", "two", "three"]
_PROTOBUF = "application/vnd.kubernetes.protobuf"
_FORMS = [
    f"{media};as={form};g=meta.k8s.io;v={version}"
    for media in (JSON, JSON, JSON, "application/yaml", _PROTOBUF)
    for form in ("Table", "PartialObjectMetadata", "PartialObjectMetadataList")
    for version in ("v1", "v1", "v1beta1")
]
_MEDIA_TYPES = [
    JSON, "application/yaml", _PROTOBUF, "*/*", "application/*", "", "text/html", "text/*", "application/xml",
    "application/cbor", f"{JSON};sv=v1",
    "json", "APPLICATION/JSON", f"{JSON};q=0", f"{JSON};q=x", "application/yaml;q=0.5", f"{JSON};charset=utf-8",
    f"{JSON};stream=watch", f"{JSON};stream=x", f"{_PROTOBUF};stream=watch", f"{JSON};as=Table", f"{JSON};as=Table;v=v1",
    f"{JSON};as=Table;g=a;v=v1", f"{JSON};as=Table;g=meta.k8s.io;v=v2", f"{JSON};as=Pod;g=;v=v1", f"{JSON};g=meta.k8s.io",
    f"{JSON};pretty=1", f"{JSON};export=1", "*/*;as=Table;g=meta.k8s.io;v=v1",
]  # fmt: skip
_ODD_WRITE_OPTIONS = {
    "dryRun": ["All", "x", "", "all"],
    "fieldValidation": ["Strict", "Warn", "Ignore", "strict", ""],
    "fieldManager": ["", "a" * 128, "a" * 129, "a\tb", "ä", "kubectl", "before-first-apply"],
    "force": ["true", "false", "x", ""],
    "timeout": ["30s", "x", "30", ""],
    "pretty": ["true", "x"],
    "includeObject": ["None", "Object", "x"],
    "resourceVersion": ["x"],
    "unknown": ["x"],
}
_DELETE_OPTIONS = {
    "dryRun": ["All", "All", "x", ""],
    "gracePeriodSeconds": ["0", "5", "60", "-1", "x", ""],
    "propagationPolicy": ["Orphan", "Background", "Foreground", "x", ""],
    "orphanDependents": ["true", "false", "x"],
    "ignoreStoreReadErrorWithClusterBreakingPotential": ["true"],
    "uid": ["a"],
    "resourceVersion": ["1"],
}


def url(path: str, query: Query) -> str:
    return f"{path}?{urlencode(query)}" if query else path


def some(choices: Choices, table: dict[str, list[str]], least: int, most: int) -> Query:
    """Returns parameters from a table. The same one may come twice."""
    names = choices.choices(list(table), k=choices.randint(least, most))
    return [(name, choices.choice(table[name])) for name in names]


def accept(choices: Choices, probability: float) -> str:
    """Returns an unusual Accept header with the given probability, or else JSON."""
    if not choices.chance(probability):
        return JSON
    return ",".join(choices.choice(choices.choice([_FORMS, _MEDIA_TYPES])) for _ in range(choices.choice([1, 1, 2])))


def write_options(choices: Choices, manager: str, *, is_apply: bool, is_dry_run: bool) -> Query:
    query = [("dryRun", "All")] if is_dry_run else []
    if choices.chance(0.04):
        query += some(choices, _ODD_WRITE_OPTIONS, 1, 2)
    if choices.chance(0.99 if is_apply else 0.7):
        query.append(("fieldManager", manager))
    if is_apply and choices.chance(0.6):
        query.append(("force", "true"))
    if choices.chance(0.08):
        query.append(("fieldValidation", "Strict"))
    return query


def delete_options(choices: Choices) -> Query:
    return some(choices, _DELETE_OPTIONS, 0, 2)
