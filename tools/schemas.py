"""Derives the types of the served resources from the OpenAPI schemas of kubernetes-validate.

apiserver/objects/meta/schema.py describes the output format.
"""

from __future__ import annotations

import re
from typing import Any

from messages import Messages

Facts = dict[str, Any]

PREFIXES = re.compile(
    r"io\.k8s\.(api|apiextensions-apiserver\.pkg\.apis|kube-aggregator\.pkg\.apis|apimachinery\.pkg\.apis|apimachinery\.pkg)\."
)
# Types that are not resources: the bodies of subresources, options and responses.
EXTRA_ROOTS = [
    "autoscaling.v1.Scale",
    "policy.v1.Eviction",
    "authentication.v1.TokenRequest",
    "meta.v1.DeleteOptions",
    "meta.v1.Status",
    "meta.v1.ListMeta",
    "meta.v1.LabelSelector",
    "meta.v1.Condition",
    "meta.v1.APIGroup",
    "meta.v1.APIGroupList",
    "meta.v1.APIResourceList",
    "meta.v1.APIVersions",
    "meta.v1.WatchEvent",
]
PRIMITIVES = {
    "api.resource.Quantity": "quantity",
    "util.intstr.IntOrString": "int-or-string",
    "meta.v1.Time": "time",
    "meta.v1.MicroTime": "microtime",
    "meta.v1.FieldsV1": "raw",
    "runtime.RawExtension": "raw",
    # Arbitrary JSON, or a union with a schema. This table cannot describe their structure.
    "apiextensions.v1.JSON": "raw",
    "apiextensions.v1.JSONSchemaPropsOrArray": "raw",
    "apiextensions.v1.JSONSchemaPropsOrBool": "raw",
    "apiextensions.v1.JSONSchemaPropsOrStringArray": "raw",
}
FORMATS = {"int32", "int64", "double"}
# Defaults of the fields that are list map keys.
KEY_DEFAULTS = {
    ("core.v1.ContainerPort", "protocol"): "TCP",
    ("core.v1.LocalObjectReference", "name"): "",
    ("core.v1.ServicePort", "protocol"): "TCP",
}


def short_name(name: str) -> str:
    """Strips the package prefix of a schema name: io.k8s.api.core.v1.Pod becomes core.v1.Pod."""
    return PREFIXES.sub("", name, count=1)


def short_type(schema: Facts) -> str:
    if "$ref" in schema:
        name = short_name(schema["$ref"].rpartition("/")[2])
        return PRIMITIVES.get(name, name)
    type_ = schema["type"] if isinstance(schema["type"], str) else schema["type"][0]
    if type_ == "array":
        return f"[{short_type(schema['items'])}]"
    if type_ == "object":
        return f"{{{short_type(schema['additionalProperties'])}}}"
    if schema.get("format") == "byte":
        return "bytes"
    return schema["format"] if schema.get("format") in FORMATS else type_


def short_field(owner: str, name: str, schema: Facts) -> Any:
    options = {
        "s": schema.get("x-kubernetes-patch-strategy"),
        "k": schema.get("x-kubernetes-patch-merge-key"),
        "l": schema.get("x-kubernetes-list-type") or schema.get("x-kubernetes-map-type"),
        "m": schema.get("x-kubernetes-list-map-keys"),
        "d": KEY_DEFAULTS.get((owner, name)),
    }
    options = {key: value for key, value in options.items() if value or (key == "d" and value is not None)}
    return [short_type(schema), options] if options else short_type(schema)


def names_in(type_spec: str) -> list[str]:
    return re.findall(r"\w+\.v\d\w*\.\w+", type_spec)


def embedded_in(name: str, messages: Messages) -> list[str]:
    """Returns a message, and the messages that JSON inlines into it."""
    inline = [type_spec.partition(" inline ")[2] for type_spec in messages.get(name, {}).values()]
    return [name, *(found for inner in inline if inner for found in embedded_in(inner, messages))]


def prefixes_in(name: str, messages: Messages, prefix: str = "") -> dict[str, str]:
    """Maps each field of an embedded struct to the path of the structs around it."""
    found = {}
    for field, type_spec in messages.get(name, {}).items():
        inner = type_spec.partition(" inline ")[2]
        if inner:
            found |= prefixes_in(inner, messages, f"{prefix}.{field[0].upper()}{field[1:]}")
        elif prefix:
            found[field] = prefix[1:]
    return found


def build(
    openapi_schemas: Facts, kinds: list[str], messages: Messages, present: dict[str, list[str]], go_names: Messages
) -> Facts:
    """Returns the types that are reachable from the kinds ("core.v1.Pod") and their lists, by name."""
    known = {short_name(name): type_schema for name, type_schema in openapi_schemas.items()}
    found: Facts = {}
    pending = EXTRA_ROOTS + [name for kind in kinds for name in (kind, f"{kind}List") if name in known]
    while pending:
        name = pending.pop()
        if name in found:
            continue
        type_schema = known[name]
        fields = {
            field: short_field(name, field, schema)
            for field, schema in sorted(type_schema.get("properties", {}).items())
        }
        pending += [inner for field in fields.values() for inner in names_in(str(field))]
        embedded = embedded_in(name, messages)
        zeros = {
            field
            for message in embedded
            for field, type_spec in messages.get(message, {}).items()
            if type_spec.endswith("?")
        }
        always = {field for message in embedded for field in present.get(message, ())}
        named = {
            field: type_spec
            for message in embedded
            for field, type_spec in go_names.get(message, {}).items()
            if field in fields
        }
        prefixes = {field: type_spec for field, type_spec in prefixes_in(name, messages).items() if field in fields}
        rest = {
            "r": type_schema.get("required"),
            "a": 1 if type_schema.get("x-kubernetes-map-type") == "atomic" else None,
            "p": [field for field in fields if field in always or f"*{field}" in always],
            "n": [field for field in fields if f"*{field}" in always],
            "z": sorted(zeros & {*fields}),
            "g": dict(sorted(named.items())),
            "e": dict(sorted(prefixes.items())),
        }
        found[name] = {"f": fields, **{key: value for key, value in rest.items() if value}}
    return dict(sorted(found.items()))


def split_messages(messages: Messages, types: dict[str, Facts]) -> dict[str, Messages]:
    """Returns the messages of each version: without the fields that only the schemas of other versions have.

    `messages` have the fields of all versions, and `types` are the results of `build` by version.
    """
    published: dict[str, set[str]] = {}
    for table in types.values():
        for name, entry in table.items():
            published.setdefault(name, set()).update(entry["f"])
    split = {}
    for version, table in types.items():
        own = split[version] = dict(messages)
        for name, entry in table.items():
            absent = published[name] - entry["f"].keys()
            for message in embedded_in(name, messages) if absent else ():
                own[message] = {field: spec for field, spec in own[message].items() if field not in absent}
    return split


def package_of(resource: str) -> str:
    """Returns the package of a resource's types: core.v1 for "v1 pods", rbac.v1 for "rbac.authorization.k8s.io/v1
    roles".
    """
    group, _, version = resource.partition(" ")[0].rpartition("/")
    return f"{group.partition('.')[0] or 'core'}.{version}"
