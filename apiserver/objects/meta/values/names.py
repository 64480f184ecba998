"""Validates names, labels and keys, and generates names.

Each `check_*` function returns the errors of a value, with Kubernetes' messages.

Upstream: apimachinery/pkg/util/validation, apiserver/pkg/storage/names.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache

from apiserver.features import is_enabled

NAME_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"  # without vowels, to avoid words, and without look-alike characters
RANDOM_CHARS = 5
MAX_GENERATED_BASE = 58  # 63 - RANDOM_CHARS

MAX_LABEL = 63
MAX_SUBDOMAIN = 253
MAX_ANNOTATIONS_BYTES = 256 * 1024

_DNS1123_LABEL = re.compile("[a-z0-9]([-a-z0-9]*[a-z0-9])?")
_DNS1123_SUBDOMAIN = re.compile(rf"{_DNS1123_LABEL.pattern}(\.{_DNS1123_LABEL.pattern})*")
_DNS_SEARCH = re.compile(r"_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*")
_DNS1035_LABEL = re.compile("[a-z]([-a-z0-9]*[a-z0-9])?")
_QUALIFIED = re.compile("([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]")
_LABEL_VALUE = re.compile(f"({_QUALIFIED.pattern})?")
_CONFIG_KEY = re.compile("[-._a-zA-Z0-9]+")
_PORT_NAME = re.compile("[-a-z0-9]+")


def generate_name(base: str, choose: Callable[[str], str]) -> str:
    """Returns the first 58 characters of `base` plus five random ones.

    `choose` picks a character; an example is `random.Random(seed).choice`.
    """
    return base[:MAX_GENERATED_BASE] + "".join(choose(NAME_ALPHABET) for _ in range(RANDOM_CHARS))


def _too_long(limit: int, unit: str = "characters") -> str:
    return f"must be no more than {limit} {unit}"


def _label_unit() -> str:
    return "bytes" if is_enabled("LabelErrorsReworded") else "characters"


def _rule(pattern: re.Pattern[str], examples: str, text: str) -> str:
    """Returns the error for a value that does not match a pattern. `examples` are separated by spaces."""
    shown = ",  or ".join(f"'{example}'" for example in examples.split())
    return f"{text} (e.g. {shown}, regex used for validation is '{pattern.pattern}')"


_LABEL_RULE = _rule(
    _DNS1123_LABEL,
    "my-name 123-abc",
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end "
    "with an alphanumeric character",
)
_SUBDOMAIN_RULE = _rule(
    _DNS1123_SUBDOMAIN,
    "example.com",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start "
    "and end with an alphanumeric character",
)
_DNS_SEARCH_RULE = _rule(
    _DNS_SEARCH,
    "example.com",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must "
    "start and end with an alphanumeric character",
)
_DNS1035_RULE = _rule(
    _DNS1035_LABEL,
    "my-name abc-123",
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, "
    "and end with an alphanumeric character",
)
_QUALIFIED_RULE = _rule(
    _QUALIFIED,
    "MyName my.name 123-abc",
    "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character",
)
_LABEL_VALUE_RULE = _rule(
    _LABEL_VALUE,
    "MyValue my_value 12345",
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and "
    "end with an alphanumeric character",
)
_CONFIG_KEY_RULE = _rule(
    _CONFIG_KEY,
    "key.name KEY_NAME key-name",
    "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
)


def _problems(value: str, limit: int, pattern: re.Pattern[str], rule: str, unit: str = "characters") -> list[str]:
    problems = [_too_long(limit, unit)] if len(value) > limit else []
    return problems if pattern.fullmatch(value) else [*problems, rule]


def check_dns1123_label(value: str) -> list[str]:
    """Validates an RFC 1123 label, such as the name of a namespace, container or pod volume."""
    if len(value) <= MAX_LABEL and _DNS1123_LABEL.fullmatch(value):
        return []
    rule = "must not contain dots" if _DNS1123_SUBDOMAIN.fullmatch(value) else _LABEL_RULE
    return _problems(value, MAX_LABEL, _DNS1123_LABEL, rule)


def check_dns1123_subdomain(value: str) -> list[str]:
    """Validates an RFC 1123 subdomain, the name format of most kinds."""
    if len(value) <= MAX_SUBDOMAIN and _DNS1123_SUBDOMAIN.fullmatch(value):
        return []
    return _problems(value, MAX_SUBDOMAIN, _DNS1123_SUBDOMAIN, _SUBDOMAIN_RULE)


def check_long_name(value: str) -> list[str]:
    """Like `check_dns1123_subdomain`, but the error message states the limit in bytes, as some kinds do."""
    return _problems(value, MAX_SUBDOMAIN, _DNS1123_SUBDOMAIN, _SUBDOMAIN_RULE, _label_unit())


def check_dns_search(value: str) -> list[str]:
    """Validates a DNS search domain, which may have underscores, as in SRV records."""
    return _problems(value, MAX_SUBDOMAIN, _DNS_SEARCH, _DNS_SEARCH_RULE)


def check_dns1035_label(value: str) -> list[str]:
    return _problems(value, MAX_LABEL, _DNS1035_LABEL, _DNS1035_RULE)


_QUALIFIED_WITH_PREFIX = re.compile(f"(?:({_DNS1123_SUBDOMAIN.pattern})/)?({_QUALIFIED.pattern})")
_CACHED_CHARS = MAX_SUBDOMAIN + 1 + MAX_LABEL
"""The length of the longest valid qualified name. A longer value must not become a cache key."""


@lru_cache(maxsize=4096)
def _is_qualified(value: str) -> bool:
    """Whether the value is a qualified name. It is cached, because many objects have the same keys."""
    prefix, _, name = value.rpartition("/")
    return bool(_QUALIFIED_WITH_PREFIX.fullmatch(value)) and len(prefix) <= MAX_SUBDOMAIN and len(name) <= MAX_LABEL


def check_qualified_name(value: str) -> list[str]:
    """Validates a label key, annotation key, taint key or finalizer: "name" or "prefix/name"."""
    if len(value) <= _CACHED_CHARS and _is_qualified(value):
        return []
    prefix, slash, name = value.rpartition("/")
    problems = []
    if "/" in prefix:
        optional = "with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
        subject = "a valid label key" if is_enabled("LabelErrorsReworded") else "a qualified name"
        return [f"{subject} {_QUALIFIED_RULE} {optional}"]
    if slash:
        if not prefix:
            problems.append("prefix part must be non-empty")
        else:
            problems.extend(f"prefix part {text}" for text in check_long_name(prefix))
    if not name:
        problems.append("name part must be non-empty")
    elif len(name) > MAX_LABEL:
        problems.append(f"name part {_too_long(MAX_LABEL, _label_unit())}")
    if not _QUALIFIED.fullmatch(name):
        problems.append(f"name part {_QUALIFIED_RULE}")
    return problems


def check_label_value(value: str) -> list[str]:
    if len(value) <= MAX_LABEL and _LABEL_VALUE.fullmatch(value):
        return []
    return _problems(value, MAX_LABEL, _LABEL_VALUE, _LABEL_VALUE_RULE, _label_unit())


def check_config_key(value: str) -> list[str]:
    """Validates a data key of a ConfigMap or Secret, which becomes a file name."""
    problems = _problems(value, MAX_SUBDOMAIN, _CONFIG_KEY, _CONFIG_KEY_RULE)
    if value == ".":
        problems.append("must not be '.'")
    elif value == "..":
        problems.append("must not be '..'")
    elif value.startswith(".."):
        problems.append("must not start with '..'")
    return problems


def check_env_name(value: str) -> list[str]:
    """Validates the name of an environment variable: printable ASCII without '='."""
    if value and value.isascii() and value.isprintable() and "=" not in value:
        return []
    return ["a valid environment variable name must consist only of printable ASCII characters other than '='"]


_LOWERCASE_LETTER = re.compile("[a-z]")


def check_port_name(value: str) -> list[str]:
    """Validates the name of a container port: an IANA service name (RFC 6335)."""
    if len(value) <= 15 and value.isascii() and value.isalnum() and value.islower():
        return []  # hot path: one word, such as "http"
    problems = ["must be no more than 15 characters"] if len(value) > 15 else []
    if not _PORT_NAME.fullmatch(value):
        problems.append("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)")
    if not _LOWERCASE_LETTER.search(value):
        problems.append("must contain at least one letter (a-z)")
    if "--" in value:
        problems.append("must not contain consecutive hyphens")
    if value.startswith("-") or value.endswith("-"):
        problems.append("must not begin or end with a hyphen")
    return problems


_NUMBER, _IDENTIFIER = r"(0|[1-9]\d{0,18})", r"(?:0|[1-9]\d*|\d*[A-Za-z-][0-9A-Za-z-]*)"
SEMVER = re.compile(
    rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(?:-({_IDENTIFIER}(?:\.{_IDENTIFIER})*))?(?:\+[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)?",
    re.ASCII,
)
"""A semantic version (semver.org 2.0.0). Groups: the three numbers, and the pre-release identifiers."""


def check_path_segment(name: str) -> list[str]:
    """Returns the errors of a name that only has to be a valid URL path segment, such as "system:node"."""
    if name in (".", ".."):
        return [f"may not be '{name}'"]
    return [f"may not contain '{char}'" for char in "/%" if char in name]
