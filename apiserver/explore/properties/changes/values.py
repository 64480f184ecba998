"""Generates plausible values for the fields of a sample.

Each function yields candidates, the best first, and the caller takes the first that is valid.

An operator copies values into its dependents, whose rules the CRD does not know. So another value stays close to that of
the sample, and a new field gets a value that every cluster accepts.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from apiserver.explore.properties.changes.fields import Field
from apiserver.explore.properties.changes.meaning import (
    is_free_entry,
    is_namespace_list,
    is_pod_spec,
    names_an_image,
    takes_any_word,
    words_of,
)
from apiserver.objects.meta import format_quantity, parse_quantity, quantity_format
from apiserver.objects.meta.structural import Schema

WORD = "other"
KEY = "example.com/other"
BYTES = b64encode(b"other-bytes").decode()
"""The new value for a field in base64.

It is not the encoding of WORD: reports hide each value that a Secret has had, and WORD is also part of names.
"""
NAMESPACES = ("kube-public", "default")
"""The values for a field that lists namespaces. These namespaces exist in every cluster."""
IMAGE = "registry.k8s.io/pause:3.10"
SCHEDULES = ("0 3 1 1 *", "0 4 1 7 *")
"""The values for a cron schedule. They fire only once a year, so that no Job starts during a run."""
HOUR_S = 3600
"""The value for a new timeout or deadline. It is longer than any run, so it never expires."""

WELL_KNOWN: dict[str, Any] = {
    "labels": {KEY: WORD},
    "image": IMAGE,
    "replicas": 2,
    "env": [{"name": "OTHER", "value": WORD}],
    "resources": {"requests": {"cpu": "10m"}},
    "annotations": {KEY: WORD},
    "tolerations": [{"key": KEY, "operator": "Exists", "effect": "NoSchedule"}],
    "node selector": {"kubernetes.io/os": "linux"},
    "affinity": {
        "nodeAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [
                {"weight": 1, "preference": {"matchExpressions": [{"key": KEY, "operator": "DoesNotExist"}]}}
            ]
        }
    },
    "image pull policy": "Always",
    "termination grace period seconds": 5,
    "security context": {"runAsGroup": 2000},
    "requests": {"cpu": "10m"},
    "schedule": SCHEDULES[0],
    "time zone": "Etc/UTC",
    "log level": "debug",
    "service type": "NodePort",
}
"""Values for absent fields, by the last words of their names, such as in `podLabels`. The most promising come first."""

_ALTERNATIVES = (
    ("IfNotPresent", "Always"), ("ClusterIP", "NodePort"), ("LoadBalancer", "ClusterIP"), ("Never", "OnFailure"),
    ("RollingUpdate", "Recreate"), ("NoSchedule", "PreferNoSchedule"), ("NoExecute", "NoSchedule"), ("Allow", "Forbid"),
    ("Retain", "Delete"), ("Cluster", "Local"), ("info", "debug"), ("warn", "info"), ("error", "info"), ("INFO", "DEBUG"),
    ("true", "false"), ("True", "False"), ("yes", "no"), ("on", "off"), ("enabled", "disabled"), ("Enabled", "Disabled"),
)  # fmt: skip
"""Pairs of values that can replace each other. They are from enums that schemas often do not declare."""
_OPPOSITES = {second: first for first, second in reversed(_ALTERNATIVES)} | dict(_ALTERNATIVES)
_ENUM_NAME = re.compile(
    r"\b(type|policy|mode|strategy|operator|effect|level|format|protocol|scheme|provider|engine|method|action|algorithm"
    r"|zone|region|capabilitie|resource)s?$|^(add|drop|medium)$"
)
_QUANTITY = re.compile(r"\d+(\.\d+)?([KMGTPE]i|[mkMGT])?")
_LAST_NUMBER = re.compile(r"\d{1,9}(?=\D*$)")
_SCHEDULE = re.compile(r"@(hourly|daily|weekly|monthly|yearly|every .+)|([\d*][\d*/,-]* ){2}\S+ \S+ \S+")
_BY_FORMAT = {
    "byte": BYTES,
    "cidr": "192.0.2.0/24",
    "date": "2100-01-01",
    "date-time": "2100-01-01T00:00:00Z",
    "duration": "1h",
    "email": "other@example.com",
    "hostname": "other.example.com",
    "ipv4": "192.0.2.1",
    "ipv6": "2001:db8::1",
    "uri": "https://other.example.com",
    "uuid": "123e4567-e89b-42d3-a456-426614174000",
}
_BY_NAME = {
    "duration|interval|timeout|period|ttl|retention|delay": "1h",
    "memory|storage|size|capacity": "1Gi",
    "cpu": "10m",
    "url|uri|endpoint": _BY_FORMAT["uri"],
    "host|hostname|domain": _BY_FORMAT["hostname"],
    "email": _BY_FORMAT["email"],
    "cidr": _BY_FORMAT["cidr"],
    "ip|address": _BY_FORMAT["ipv4"],
    "path|dir|directory": "/other",
    "version|tag": "1.0.0",
}
"""Values for absent strings, by the last word of their names."""


def find_well_known(field: Field) -> str | None:
    """Returns the key in WELL_KNOWN that matches a field's name, such as "labels" for `podLabels`; None if there is none."""
    words = words_of(field.name)
    is_of_whole_pod = words == "resources" and field.parent is not None and is_pod_spec(field.parent)
    if is_free_entry(field) or "match" in words or is_of_whole_pod:  # few operators know the resources of a whole pod
        return None
    return next((key for key in WELL_KNOWN if f" {words}".endswith(f" {key}")), None)


def is_image(field: Field) -> bool:
    return isinstance(field.value, str) and names_an_image(field.name)


def with_tag(image: str, tag: str) -> str:
    """Replaces the tag and the digest of an image."""
    return f"{re.sub(r'(:[^:/@]+)?(@.*)?$', '', image, count=1)}:{tag}"


# Other values ---------------------------------------------------------------------------------------------------------


def vary(field: Field) -> Iterator[Any]:
    """Yields other values for a scalar. Some may equal the present one."""
    value, schema = field.value, field.schema
    if schema and schema.enum:
        yield from schema.enum
    elif isinstance(value, bool):
        yield not value
    elif field.parent_name in ("requests", "limits") and _QUANTITY.fullmatch(str(value)):
        # A request stays below its limit, and a volume cannot shrink.
        yield from _scale(value, shrink=field.parent_name == "requests" and field.name != "storage")
    elif isinstance(value, int | float):
        yield from _vary_number(value, words_of(field.name), schema)
    elif isinstance(value, str):
        yield from _vary_string(field)


def _scale(quantity: Any, *, shrink: bool) -> Iterator[Any]:
    amount = parse_quantity(quantity)
    yield format_quantity(amount / 2 if shrink else amount * 2, quantity_format(quantity))
    if not isinstance(quantity, str):
        yield quantity // 2 if shrink else quantity * 2


def _vary_number(value: float, words: str, schema: Schema | None) -> Iterator[float]:
    step = (schema and schema.multiple_of) or 1
    if isinstance(value, float) and 0 < value < 1:
        yield value / 2  # a ratio
    # A minimum stays below its maximum, and a shorter delay keeps the runs short.
    if value > step and re.search(r"^min\b|\b(delay|period) seconds$", words):
        yield value - step
    yield from (value + step, value - step)
    yield from _list_bounds(schema)


def _list_bounds(schema: Schema | None) -> Iterator[float]:
    for bound in (schema.minimum, schema.maximum) if schema else ():
        if bound is not None:
            yield from (bound, bound + 1, bound - 1)


def _vary_string(field: Field) -> Iterator[str]:
    value, words = field.value, "" if is_free_entry(field) else words_of(field.name)
    if is_namespace_list(field.parent or field):
        yield from NAMESPACES
    elif is_image(field):
        tag = re.search(r":([^:/@]*\d[^:/@]*)(@|$)", value.partition("@")[0])
        yield from (with_tag(value, tag) for tag in (*_count(tag[1] if tag else ""), "stable", "latest"))
    elif words == "repository" and field.parent_name.lower().endswith("image"):
        yield f"mirror.example.com/{value.rpartition('/')[2]}"
    elif value in _OPPOSITES:
        yield _OPPOSITES[value]
    elif _is_base64(field):  # Like a password, it may be secret, and reports show the new value.
        yield _BY_FORMAT["byte"]
    elif re.search(r"\b(password|token)$", words_of(field.name)):
        yield f"{WORD}-password"
    elif _SCHEDULE.fullmatch(value):
        yield from SCHEDULES
    elif re.fullmatch(r"\d+[KMGTPE]i", value):
        yield from _scale(value, shrink=False)
    elif not _ENUM_NAME.search(words) and "-----BEGIN" not in value:
        yield from _vary_text(value)
        yield from filter(None, [field.schema and _BY_FORMAT.get(field.schema.format)])


def _vary_text(text: str) -> Iterator[str]:
    """Yields variants of a string that keep its syntax, such as "1.28" for "1.27".

    The string may be a version, a duration, an address, a label or a configuration file.
    """
    yield from _count(text)
    if "\n" in text or text.startswith(("{", "[", "<")):
        yield f"{text}\n"
    elif re.fullmatch(r"([a-z0-9-]+\.)+[a-z]{2,}", text):
        yield f"{WORD}-{text}"
    elif "$(" not in text:
        yield from (f"{text}2" if text else WORD, *(text[:-1] + letter for letter in "abAB"))


def _count(text: str) -> Iterator[str]:
    """Yields the text with its last number one higher, and one lower."""
    if match := _LAST_NUMBER.search(text):
        for number in (int(match[0]) + 1, abs(int(match[0]) - 1)):
            yield f"{text[: match.start()]}{number:0{len(match[0]) if match[0][0] == '0' else 1}}{text[match.end() :]}"


def _is_base64(field: Field) -> bool:
    if field.schema and field.schema.format == "byte":
        return True
    owner = field.parent and field.parent.parent
    if (
        owner
        and isinstance(owner.value, dict)
        and owner.value.get("kind") == "ConfigMap"
        and field.parent_name == "data"
    ):
        return False  # although a text such as "8080" is valid base64
    if field.parent_name in ("data", "binaryData") and field.value:
        with suppress(ValueError):
            b64decode(field.value, validate=True)
            return True
    return False


def vary_list(field: Field) -> Iterator[list[Any]]:
    """Yields copies of a list of scalars in which one item has another value.

    In a command line, only an item that ends in a number is changed, because other changes would break the command.
    """
    for index in reversed(range(len(field.value))):
        item = field.child(index)
        is_fixed = _is_command_line(field) and not re.search(r"(^|[= ])\d+[a-z]?$", str(item.value))
        for value in () if is_fixed else vary(item):
            if value not in field.value:
                yield [*field.value[:index], value, *field.value[index + 1 :]]


def _is_command_line(field: Field) -> bool:
    return bool(re.search(r"\b(command|args|arguments|flags)$", words_of(field.name)))


# Further items --------------------------------------------------------------------------------------------------------


def grow(field: Field) -> Iterator[Any]:
    """Yields a list or a map with one more item. An object in a list is modeled on the last one."""
    value, schema, known = field.value, field.schema, WELL_KNOWN.get(find_well_known(field) or "")
    if isinstance(value, dict):
        if isinstance(known, dict) and field.name != "resources" and not (schema and schema.properties):
            yield known | value
        elif is_free_entry(entry := field.child(WORD)):
            models = [field.child(key) for key in value]
            for item in [*(item for model in models[-1:] for item in vary(model)), *invent(entry)]:
                yield {WORD: item} | value
        return
    if isinstance(known, list):
        items: Any = known
    elif _is_command_line(field):
        items = [] if field.name == "command" else ["--verbose"]
    elif not value:
        items = invent(Field(field, 0, field.path, None, schema and schema.items))
    else:
        last = field.child(len(value) - 1)
        items = _copy_item(last) if isinstance(last.value, dict) else vary(last)
    yield from ([*value, item] for item in items if item not in value)


def _copy_item(item: Field) -> Iterator[Any]:
    """Yields variants of a list item that can be added beside it, with another name, port, path or key.

    The copy of a container has no `ports`, because the original already uses them.
    """
    list_keys = item.parent.schema.list_keys if item.parent and item.parent.schema else ()
    keys = [key for key in item.value if key in list_keys or re.search(r"\b(name|port|path|key)$", words_of(key))]
    copy = {key: value for key, value in item.value.items() if key != "ports"}
    identity = {
        key: WORD if key == "name" else next(vary(item.child(key)), copy[key]) for key in keys if key != "targetPort"
    }
    yield copy | identity
    for key in copy:
        yield from (copy | {key: value} for value in vary(item.child(key)))


def shrink(field: Field) -> Iterator[tuple[Field, list[Any]]]:
    """Yields each item that can be removed from a list, together with the remaining list. The last item comes first.

    A list with only one item, and a command line, yield nothing.
    """
    if len(field.value) > 1 and not _is_command_line(field):
        for index in reversed(range(len(field.value))):
            yield field.child(index), field.value[:index] + field.value[index + 1 :]


# New fields -----------------------------------------------------------------------------------------------------------


def invent(field: Field) -> Iterator[Any]:
    """Yields values for an absent field. None of them is its default."""
    default = field.schema and field.schema.default
    yield from (value for value in _invent(field) if value != default)


def _invent(field: Field) -> Iterator[Any]:
    schema, words = field.schema, words_of(field.name)
    if schema and schema.enum:
        # Without a declared default, the first value is most often the one that applies anyway.
        yield from (*schema.enum[1:], schema.enum[0])
        return
    if schema and isinstance(schema.default, str | int | float):
        yield from vary(Field(field.parent, field.key, field.path, schema.default, schema))
    if (known := find_well_known(field)) and isinstance(field.key, str):
        yield WELL_KNOWN[known]
    if schema is None:
        yield from [WORD] if is_free_entry(field) else []
    elif schema.type == "boolean":
        yield True
    elif schema.type in ("integer", "number") or schema.int_or_string:
        if schema.int_or_string:
            yield from _invent_by_name(words)
        yield HOUR_S if re.search(r"\b(seconds|timeout|ttl)\b", words) else 8081 if words.endswith("port") else 2
        yield from _list_bounds(schema)
    elif schema.type == "string" and not _ENUM_NAME.search(words):
        yield from [_BY_FORMAT[schema.format]] if schema.format in _BY_FORMAT else _invent_by_name(words)
        yield from [WORD] if takes_any_word(field) else []
    elif schema.type == "array" or schema.additional:
        yield from grow(Field(field.parent, field.key, field.path, [] if schema.type == "array" else {}, schema))
    elif schema.required:
        required = {name: next(_invent(field.child(name)), None) for name in schema.required}
        yield from [required] if None not in required.values() else []


def _invent_by_name(words: str) -> Iterator[str]:
    yield from (value for names, value in _BY_NAME.items() if re.search(rf"\b({names})s?$", words))
