"""Masks: the patterns with which the user excludes objects and fields from the comparison."""

from __future__ import annotations

import re

from apiserver.explore.differences import ObjectName
from apiserver.explore.paths import Path, format_path

_MASK = re.compile(
    r"(?:(?P<kind>[\w*-]+)(?:\.(?P<group>[\w.*-]+)(?=/))?(?:/(?P<name>[^\s:/]+)(?::|$)|:))?"
    r"(?P<field>(?:[\w*.-]|\[[^\]]*\])*)"
)


class Mask:
    """A pattern of the form `KIND/NAME`, `KIND/NAME:FIELD` or `FIELD`.

    Objects and fields are written as in reports, and `*` matches any characters. A mask of a field includes the fields
    below it. Examples: "configmap/scratch-*", "site/*:status.attempts", "metadata.annotations[example.com/run]".

    Raises:
        ValueError: The mask has none of these forms.
    """

    def __init__(self, text: str) -> None:
        match = _MASK.fullmatch(text) if isinstance(text, str) else None
        if match is None or not (match["name"] or match["field"].strip(".")):
            raise ValueError(
                f"the mask {text!r} is invalid: expected KIND/NAME, KIND/NAME:FIELD or FIELD, "
                'such as "site/*:status.attempts"'
            )
        self.text = text
        self._kind = _compile((match["kind"] or "*").lower())
        self._group = _compile(match["group"] or "*")
        self._name = _compile(match["name"] or "*")
        self._field = _compile(match["field"].lstrip(".")) if match["field"] else None

    def covers(self, name: ObjectName, path: Path) -> bool:
        """Returns whether the mask excludes a field; with the empty path, whether it excludes the whole object."""
        if not self._name.fullmatch(name.name) or not self._group.fullmatch(name.group):
            return False
        kind = name.kind.lower()
        spellings = kind, f"{kind}s", f"{kind}es", f"{kind[:-1]}ies"
        if not any(map(self._kind.fullmatch, spellings)):
            return False
        if self._field is None:
            return True
        return any(self._field.fullmatch(format_path(path[: end + 1])) for end in range(len(path)))


def _compile(pattern: str) -> re.Pattern[str]:
    """Translates a pattern in which only `*` is special. fnmatch would misread the brackets of a path."""
    return re.compile(".*".join(map(re.escape, pattern.split("*"))), re.DOTALL)
