"""Guesses from the name and the position of a field what it means, for example that `secretName` refers to another object.

A schema does not say that.

The rules follow the Kubernetes API conventions. If one is wrong, a field stays unchanged, which the coverage shows.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from apiserver.explore.properties.changes.fields import Field

REFERENCE = "it refers to another object"
SELECTOR = "it is part of a selector, or a selector matches it"
IDENTITY = "it is a name by which other fields can refer to something"
PAUSE = "it stops the operator from acting"

_KINDS = (
    "secret|config ?map|service account|class|claim|issuer|cluster|queue|cohort|flavor|node|scheduler|service|volume"
    "|namespace|role|gateway|controller"
)
_NAMES_AN_OBJECT = re.compile(rf"\b({_KINDS})( name)?s?$|\bmanaged by$|^api (version|group)$|^kind$")
_CONTAINS_A_REFERENCE = re.compile(r"\b(ref|reference)s?$|^(value|env) from$|^depends on$|^volume (mount|device)s$")
_SELECTS = re.compile(r"\bselectors?$|^match (labels|expressions)$|\baffinity$|^topology spread constraints$")
_PAUSES = re.compile(r"\b(paused?|suspend(ed)?|unmanaged|dry run)\b|^(stop policy|partition)$")
_DESCRIBES_A_CHOICE = re.compile(
    r"\b(names? of|refer\w*|one of|either|(allowed|possible|supported|valid) values)\b", re.I
)
_WORD_BOUNDARY = re.compile(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])|[-_./]")


def words_of(name: str) -> str:
    """Returns "service account name" for serviceAccountName and for SERVICE_ACCOUNT_NAME."""
    return _WORD_BOUNDARY.sub(" ", name).lower()


def is_pod_spec(field: Field) -> bool:
    return isinstance(field.value, dict) and isinstance(field.value.get("containers"), list)


def is_container(field: Field) -> bool:
    return isinstance(field.key, int) and field.name in ("containers", "initContainers")


def is_in_pod(field: Field) -> bool:
    return any(is_pod_spec(outer) or is_container(outer) for outer in field.lineage[1:])


def is_free_entry(field: Field) -> bool:
    """Returns whether a user has chosen the field's name, as with the key of a label. Nothing may be guessed from such a name."""
    if field.parent is None or field.is_declared or isinstance(field.key, int):
        return False
    is_map = bool(field.parent.schema and field.parent.schema.additional)
    return is_map or bool(re.search(r"\b(labels|annotations|data)$", words_of(field.parent_name)))


def read_api_name(field: Field | None) -> str:
    """Returns the words of a field's name; "" if the user has chosen that name. An item has the name of its list."""
    while field is not None and isinstance(field.key, int):
        field = field.parent
    if field is None or is_free_entry(field):
        return ""
    return words_of(field.name)


def names_an_image(name: str) -> bool:
    """Returns whether a field of this name holds an image. An image may be called like an object, but refers to none."""
    return bool(re.search(r"\bimage( name)?$", words_of(name)))


def is_namespace_list(field: Field) -> bool:
    return isinstance(field.value, list) and bool(re.search(r"\bnamespaces?$", read_api_name(field)))


def takes_any_word(field: Field) -> bool:
    """Guesses from its name and its description whether an absent string field accepts free text, such as "other"."""
    described = field.parent if isinstance(field.key, int) else field
    description = described.schema.source.get("description", "") if described and described.schema else ""
    is_in_policy = words_of(field.parent_name).endswith(("policy", "strategy"))
    return not (is_in_policy or words_of(field.name).endswith(" name") or _DESCRIBES_A_CHOICE.search(description))


class Ties:
    """Finds the fields of a sample that must not be changed, because the sample would stop working.

    Examples are the name of a Secret, a label that a selector matches, and `paused`.

    Args:
        fields: All fields of the sample.
        names: The names of other objects that it may refer to.
    """

    def __init__(self, fields: Sequence[Field], names: Collection[str]) -> None:
        self._names = names
        self._strings = [field for field in fields if isinstance(field.value, str)]
        self._items = {field.value for field in self._strings if _names_an_item(field)}
        self._selected = {(field.key, field.value) for field in self._strings if _is_in_selector(field)}

    def find(self, field: Field) -> str | None:
        """Returns the reason why a field must not be changed, such as REFERENCE; None if it may be changed."""
        value, words = field.value, read_api_name(field)
        if _is_in_selector(field) or (isinstance(value, str) and (field.key, value) in self._selected):
            return SELECTOR
        if _PAUSES.search(words):
            return PAUSE
        if any(_CONTAINS_A_REFERENCE.search(read_api_name(outer)) for outer in field.lineage):
            return REFERENCE
        if is_namespace_list(field):
            return None  # every cluster has other namespaces
        if _names_an_item(field) or (field.key == "name" and self._is_mentioned(field)):
            is_reference = _NAMES_AN_OBJECT.search(read_api_name(field.parent)) or str(value) in self._names
            return REFERENCE if is_reference else IDENTITY
        if names_an_image(words):
            return None
        if words.endswith("port") and isinstance(value, str) and not value.isdigit():
            return IDENTITY
        if words and isinstance(value, str) and value in self._items:
            return IDENTITY
        if words and field.key in ("name", "key"):
            words = read_api_name(field.parent) or words
        if _holds_strings(field) and _NAMES_AN_OBJECT.search(words):
            return REFERENCE
        return REFERENCE if words and isinstance(value, str) and value in self._names else None

    def is_needed(self, field: Field) -> bool:
        """Returns whether a field outside this one mentions a name in it, as a mount mentions its volume."""
        return any(inner.key == "name" and self._is_mentioned(inner, outside=field) for inner in (field, *field.walk()))

    def _is_mentioned(self, name: Field, outside: Field | None = None) -> bool:
        mentions = (other for other in self._strings if other.value == name.value and not is_free_entry(other))
        return any(all(outer.path != (outside or name).path for outer in other.lineage) for other in mentions)


def _names_an_item(field: Field) -> bool:
    return field.key == "name" and field.parent is not None and isinstance(field.parent.key, int)


def _is_in_selector(field: Field) -> bool:
    return any(_SELECTS.search(read_api_name(outer)) for outer in field.lineage)


def _holds_strings(field: Field) -> bool:
    """Returns whether a field is a string or a list of strings, or would be one if it were present."""
    if field.value is None:
        schema = field.schema and (field.schema.items or field.schema)
        return bool(schema and schema.type == "string" and not schema.enum)
    items = field.value if isinstance(field.value, list) else [field.value]
    return all(isinstance(item, str) for item in items) and not (field.schema and field.schema.enum)
