"""Derives the module `apiserver.objects.api` from the schemas and the resources of all served versions.

The stub has a TypedDict for each type. In the module itself, each type is `dict`, so that importing it builds no classes.
docs/decisions/0062-typed-objects.md has the reasons.
"""

from __future__ import annotations

import keyword
import re
import textwrap
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Any, NamedTuple

from schemas import package_of

Table = dict[str, Any]
Fields = dict[str, str]
"""The type of each field, in the notation of apiserver/objects/meta/schema.py."""

SCALARS = {
    "boolean": "bool",
    "bytes": "str",  # in base64
    "double": "float",
    "int-or-string": "int | str",
    "int32": "int",
    "int64": "int",
    "microtime": "str",
    "quantity": "str",  # a server also accepts a number, but always returns a string
    "raw": "Any",
    "string": "str",
    "time": "str",
}
PREFERRED_PACKAGES = ("resource.v1", "core.v1", "meta.v1", "autoscaling.v2", "rbac.v1", "authentication.v1")
"""If several packages have a type of one name, the first of these keeps the name. The others get a prefix."""
OWN_DESCRIPTIONS = {
    "meta.v1.AnyCondition": "A condition of any kind. Kubernetes has no such type.",
    "meta.v1.PartialObjectMetadata": "The fields that the objects of all kinds have.",
}
STORED_FIELDS = {
    "meta.v1.AnyCondition": {"status", "type"},
    "meta.v1.ObjectMeta": {"creationTimestamp", "name", "namespace", "resourceVersion", "uid"},
    "meta.v1.PartialObjectMetadata": {"metadata"},
}
"""The fields that stored objects have, beyond what the schemas say. All kinds share ObjectMeta, so all get `namespace`."""

DOCSTRING = '''"""The types of Kubernetes objects, for annotations. At run time, objects are plain dicts.

Each type is a TypedDict with the name that it has in the Kubernetes API reference, such as `Pod` or `PodSpec`. It has the
fields of all served versions, and each field is optional. An ambiguous name has a prefix, as in `EventsV1Event`.
`PartialObjectMetadata` accepts an object of any kind, and `AnyCondition` has the fields of the conditions of all kinds.
For pyright, the fields that a server always returns are required, so that it accepts `pod["metadata"]["name"]`.

Each resource has a constant. For example, `REPLICA_SETS` is the string "apps/v1/replicasets". For such a constant, `Client`
and `Informer` return typed objects. For any other string, they return `dict[str, Any]`.
"""
'''
STUB_HEAD = '''
from typing import Any, Literal, TypedDict

# _Stored marks a field that a server always returns. pyright lets code index only required fields. mypy lets it index all
# fields, so there they stay optional, for objects that are built in steps. mypy takes the name MYPY as true, whatever its type.
MYPY: Literal[False]
if MYPY:
    from typing import NotRequired as _Stored
else:
    from typing import Required as _Stored

class Resource[Kind](str):
    """The name of a resource, with the type of its objects."""
'''
MODULE_HEAD = '''
from typing import Any

_Object = dict[str, Any]

class Resource[Kind](str):
    """The name of a resource, with the type of its objects."""
'''


class Constant(NamedTuple):
    """The constant of a resource, such as ("REPLICA_SETS", "ReplicaSet", "apps/v1/replicasets")."""

    name: str
    class_name: str
    value: str


def build(schemas: Collection[Table], resources: Iterable[Table]) -> tuple[str, str]:
    """Returns the sources of the module and of its stub. Both arguments have one table for each version, newest first."""
    fields_by_type = merge_versions(schemas)
    add_types_for_any_kind(fields_by_type)
    stored_fields = find_stored_fields(schemas)
    class_names = name_classes(fields_by_type)
    constants = list_constants(resources, class_names)

    module = [DOCSTRING + MODULE_HEAD]
    stub = [DOCSTRING + STUB_HEAD]
    for constant in constants:
        module.append(f'{constant.name} = "{constant.value}"')
        # Each kind has a field of type Any, at least in managedFields. If mypy sees that in an argument that matches two
        # overloads, it infers Any as the result. It does not look at base classes, so each constant gets a subclass.
        stub.append(f"class _{constant.name}(Resource[{constant.class_name}]): ...")
        stub.append(f"{constant.name}: _{constant.name}")
    module.append("")
    for type_name, class_name in sorted(class_names.items()):
        annotations = {field: annotate(type_, class_names) for field, type_ in fields_by_type[type_name].items()}
        for field in stored_fields[type_name]:
            annotations[field] = f"_Stored[{annotations[field]}]"
        module.append(f"{class_name} = _Object")
        stub.append("\n" + format_class(class_name, describe(type_name), annotations))

    names = ["Resource", *(constant.name for constant in constants), *sorted(class_names.values())]
    listed = textwrap.fill(" ".join(f'"{name}",' for name in names), width=116)
    module.append(f"\n__all__ = [\n{textwrap.indent(listed, '    ')}\n]")
    module.append("\ndef __dir__() -> list[str]:\n    return __all__")
    return "\n".join(module) + "\n", "\n".join(stub) + "\n"


def merge_versions(schemas: Iterable[Table]) -> dict[str, Fields]:
    """Returns the fields that each type has in any version. If the type of a field has changed, the newest one counts."""
    fields_by_type: dict[str, Fields] = {}
    for table in schemas:
        for type_name, schema in table.items():
            fields = fields_by_type.setdefault(type_name, {})
            for field, declaration in schema.get("f", {}).items():
                has_options = isinstance(declaration, list)
                fields.setdefault(field, declaration[0] if has_options else declaration)
    return fields_by_type


def find_stored_fields(schemas: Iterable[Table]) -> dict[str, set[str]]:
    """Returns the fields of each type that the servers of all versions always return."""
    stored_fields: dict[str, set[str]] = {}
    for table in schemas:
        for type_name, schema in table.items():
            always_present = set(schema.get("p", ()))
            stored_fields[type_name] = stored_fields.get(type_name, always_present) & always_present
    return stored_fields | STORED_FIELDS


def add_types_for_any_kind(fields_by_type: dict[str, Fields]) -> None:
    """Adds the types for code that reads the metadata or the conditions of several kinds."""
    condition_fields: Fields = {}
    for type_name, fields in fields_by_type.items():
        if type_name.endswith("Condition") and {"type", "status"} <= fields.keys():
            condition_fields |= fields
    fields_by_type["meta.v1.AnyCondition"] = condition_fields
    fields_by_type["meta.v1.PartialObjectMetadata"] = {
        "apiVersion": "string",
        "kind": "string",
        "metadata": "meta.v1.ObjectMeta",
    }


def name_classes(type_names: Iterable[str]) -> dict[str, str]:
    """Returns the name of each type's class: "Event" for "core.v1.Event", and "EventsV1Event" for "events.v1.Event"."""
    packages_by_name = defaultdict(list)
    for type_name in type_names:
        package, _, name = type_name.rpartition(".")
        packages_by_name[name].append(package)

    class_names = {}
    for name, packages in packages_by_name.items():
        preferred = next((package for package in PREFERRED_PACKAGES if package in packages), None)
        for package in packages:
            keeps_name = len(packages) == 1 or package == preferred
            prefix = "" if keeps_name else package.title().replace(".", "")
            class_names[f"{package}.{name}"] = prefix + name
    return class_names


def list_constants(resources: Iterable[Table], class_names: dict[str, str]) -> list[Constant]:
    constants = set()
    for table in resources:
        for name, resource in table.items():
            class_name = class_names[f"{package_of(name)}.{resource['kind']}"]
            api_version, plural = name.split()
            value = plural if api_version == "v1" else f"{api_version}/{plural}"

            # The kind shows where the words begin, and the plural how the last word ends: NETWORK_POLICIES.
            *words, last_word = re.findall(r"[A-Z]+(?![a-z])\d*|[A-Z][a-z]+", class_name)
            words.append(plural[len(resource["kind"]) - len(last_word) :])
            constants.add(Constant("_".join(words).upper(), class_name, value))
    return sorted(constants)


def annotate(type_: str, class_names: dict[str, str]) -> str:
    """Returns the annotation for the type of a field, such as "list[Container]" for "[core.v1.Container]"."""
    if type_.startswith("["):
        return f"list[{annotate(type_[1:-1], class_names)}]"
    if type_.startswith("{"):
        return f"dict[str, {annotate(type_[1:-1], class_names)}]"
    return SCALARS.get(type_) or class_names[type_]


def describe(type_name: str) -> str:
    return OWN_DESCRIPTIONS.get(type_name, f"The type {type_name} of the Kubernetes API.")


def format_class(name: str, description: str, annotations: dict[str, str]) -> str:
    fields = sorted(annotations.items())
    if all(map(is_attribute_name, annotations)):
        lines = [f"    {field}: {annotation}" for field, annotation in fields]
        return "\n".join([f"class {name}(TypedDict, total=False):", f'    """{description}"""', *lines])
    lines = [f'    "{field}": {annotation},' for field, annotation in fields]
    return "\n".join([f'{name} = TypedDict("{name}", {{', *lines, "}, total=False)"])


def is_attribute_name(field: str) -> bool:
    """Returns whether a class can declare the field. "$ref" and "continue" are no names, and "int" would hide the type."""
    return field.isidentifier() and not keyword.iskeyword(field) and field not in SCALARS.values()
