"""Masks: the parts of an end state that built-in rules or the user exclude from the comparison.

Rules are needed besides the comparison of reference runs, because these can agree by chance: they have the same seed,
and they may run within one second.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

from apiserver.explore.end_state import ObjectName

IGNORED_FIELDS = re.compile(
    r"""
    apiVersion | kind | metadata\.(name|generateName|namespace|uid|managedFields|deletionGracePeriodSeconds)
    # These count writes or rollouts, of which a run with a fault may have more or fewer.
    | .*(?i:resource[-_]?version)\]? | .*[a-z]Generation(?<!observedGeneration) | .*[-./]generation\]?
    | metadata\.annotations\[deployment\.kubernetes\.io/revision(-history)?\] | status\.collisionCount
    # These depend on the order of the writes, or on the process that made them.
    | metadata\.annotations\[(
        kubectl\.kubernetes\.io/last-applied-configuration | endpoints\.kubernetes\.io/last-change-trigger-time
        | control-plane\.alpha\.kubernetes\.io/leader | [^\]]*/touch-dummy
    )\]
    | status\.kopf\.dummy | .*[cC]onditions\[[^\]]*\]\.message | status\..*(?i:duration|elapsed)\w*
    # These depend on the node of a pod, or on a port that was free.
    | .*\.(containerID|nodePort|healthCheckNodePort) | status\.(images|volumesInUse|volumesAttached)
    | metadata\.labels\[topology\.kubernetes\.io/\w+\] | endpoints\[\]\.(zone|hints)
    """,
    re.VERBOSE,
)
"""The paths of the fields that are never compared."""

UID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
ADDRESS = re.compile(
    r"(?:127\.0\.0\.1|localhost|\[::1\]):\d+|(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}(?!\.?\d)"
    r"|(?<![\w:])(?:[0-9a-f]{1,4}:){2,7}(?::[0-9a-f]{1,4}){1,5}(?![\w:])"
)
_TIME = re.compile(
    r"(?:\w{3}, \d\d \w{3} \d{4} |\d{4}[-/]\d\d[-/]\d\d[T ]|(?<![\d:]))"
    r"\d\d:\d\d:\d\d(?:[.,]\d+)?(?:Z| ?[-+]\d\d:?\d\d)?(?: m=\+[\d.]+)?"
    r"|(?<!\d)20\d\d-?[01]\d-?[0-3]\d[-_Tt]?[0-2]\d(?:[-.]?[0-5]\d){1,2}(?!\d)"
)
_LONG_NUMBER = re.compile(r"(?<![0-9A-Za-z.])\d{8,19}(?:\.\d+)?(?![0-9A-Za-z])")
_UNITS_PER_S = (1 / 60, 1, 1e3, 1e6, 1e9)
"""The units in which times since the epoch are written. The names of a CronJob's Jobs have minutes."""
_NEAR_S = 400 * 86_400
"""A number is treated as a timestamp if it is this close to the present. Scenarios can advance the clock.

It covers a certificate or token that expires in a year. A time further away is compared like any number.
"""
_PEM = re.compile(r"-----BEGIN ([A-Z ]+)-----[^-]+-----END \1-----")
_TOKEN_VOLUME = re.compile(r"(?<=kube-api-access-)\w{5}")
_MASK = re.compile(r"(?:(?P<kind>[\w*-]+)(?:/(?P<name>[^\s:/]+)(?::|$)|:))?(?P<field>(?:[\w*-]+|\.|\[[^\]]*\])*)")


@lru_cache(maxsize=4096)
def is_ignored(path: str) -> bool:
    """Returns whether a field is one of IGNORED_FIELDS."""
    return IGNORED_FIELDS.fullmatch(path) is not None


def mask_times(text: str, placeholder: str = "<time>") -> str:
    """Replaces timestamps, and numbers that are a time since the epoch."""

    def mask_number(match: re.Match[str]) -> str:
        is_time = any(abs(float(match[0]) / units - time.time()) < _NEAR_S for units in _UNITS_PER_S)
        return placeholder if is_time else match[0]

    return _LONG_NUMBER.sub(mask_number, _TIME.sub(placeholder, text))


def mask_credentials(text: str) -> str:
    """Replaces certificates and keys, which differ between clusters, and the random name of a pod's token volume."""
    return _TOKEN_VOLUME.sub("*", _PEM.sub(lambda match: f"<{match[1].lower()}>", text))


class _Mask(NamedTuple):
    kind: re.Pattern[str]
    name: re.Pattern[str]
    field: re.Pattern[str] | None


class Masks:
    """The user's masks, each of the form `KIND/NAME`, `KIND/NAME:FIELD` or `FIELD`.

    Objects and fields are written as in reports, and `*` matches any characters. A mask of a field includes the fields
    below it. Examples: "configmap/scratch-*", "site/*:status.attempts", "metadata.annotations[example.com/run]".

    Raises:
        ValueError: A mask has none of these forms.
    """

    def __init__(self, masks: Iterable[str] = ()) -> None:
        self._masks = [_parse(mask) for mask in ([masks] if isinstance(masks, str) else masks)]

    def covers(self, name: ObjectName, path: str = "") -> bool:
        """Returns whether a field is masked; without `path`, whether the whole object is."""
        kind = name.kind.lower()
        spellings = kind, f"{kind}s", f"{kind}es", f"{kind[:-1]}ies"
        return any(
            (mask.field is None or (path and mask.field.fullmatch(path)))
            and mask.name.fullmatch(name.name)
            and any(map(mask.kind.fullmatch, spellings))
            for mask in self._masks
        )


def _parse(mask: str) -> _Mask:
    match = _MASK.fullmatch(mask) if isinstance(mask, str) else None
    if match is None or not (match["name"] or match["field"].strip(".")):
        raise ValueError(
            f'the mask {mask!r} is invalid: expected KIND/NAME, KIND/NAME:FIELD or FIELD, such as "site/*:status.attempts"'
        )
    field = re.compile(rf"{_to_regex(match['field'].lstrip('.'))}([.\[].*)?") if match["field"] else None
    kind, name = (match["kind"] or "*").lower(), match["name"] or "*"
    return _Mask(re.compile(_to_regex(kind)), re.compile(_to_regex(name)), field)


def _to_regex(pattern: str) -> str:
    """Translates a pattern in which only `*` is special. fnmatch would misread the brackets of a path."""
    return ".*".join(map(re.escape, pattern.split("*")))
