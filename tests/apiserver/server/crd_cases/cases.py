"""The file format of the CRD cases in testdata/*.jsonl.

Each line is a case. Its `crd` is created, with the status code `crd_status`, and then its `steps` are sent. The cases of a file
whose CRDs have the same name share that CRD. A case without `crd` only has steps.

A step has `method`, `path` and optionally `body`, `content_type` and `accept`. It passes if the response has the code
`status`, and if the response's `part` equals `expect`. A step with `wait` is repeated until it passes. `part` is a path
with "|" between its keys, or a name in `PARTS`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from apiserver.client import Object

TESTDATA = Path(__file__).parent / "testdata"
ABSENT = "(absent)"
WARNINGS = "(warnings)"
"""The key under which the player adds the Warning headers to a body."""

Case = dict[str, Any]
Step = dict[str, Any]


def _causes(status: Object) -> list[Object]:
    return (status.get("details") or {}).get("causes") or []


ERROR_PARTS: dict[str, Callable[[Object], Any]] = {
    "said": lambda status: [cause.get("message", "").rsplit(": ", 1)[-1] for cause in _causes(status)],
    "causes": lambda status: sorted([cause.get("field", ""), cause.get("reason", "")] for cause in _causes(status)),
    "message": lambda status: status.get("message"),
    "causes#": lambda status: len(_causes(status)),
    "messages": lambda status: sorted(f"{cause.get('field')}: {cause.get('message')}" for cause in _causes(status)),
}
"""The parts of an error. "said" is the text after the last colon of each cause, which is the message of a validation rule."""
PARTS: dict[str, Callable[[Object], Any]] = {
    **ERROR_PARTS,
    "warnings": lambda body: sorted(body.get(WARNINGS, ())),
    "spec as text": lambda obj: json.dumps(obj.get("spec")),
    "conditions": lambda crd: {
        each["type"]: [each["status"], each.get("reason")] for each in crd.get("status", {}).get("conditions") or []
    },
    "columns": lambda table: [
        [column.get(key) for key in ("name", "type", "format", "priority")]
        for column in table.get("columnDefinitions", [])
    ],
}


def part_of(body: Any, part: str) -> Any:
    """Returns the named part of a response body, or `ABSENT`."""
    if part in PARTS:
        return PARTS[part](body)
    for key in part.split("|"):
        try:
            body = body[int(key)] if isinstance(body, list) else body[key]
        except LookupError, TypeError, ValueError:
            return ABSENT
    return body


def load(path: Path) -> list[Case]:
    with path.open(encoding="utf-8") as lines:
        return [json.loads(line) for line in lines]


def save(path: Path, cases: Iterable[Case]) -> None:
    path.write_text("".join(json.dumps(case, separators=(",", ":")) + "\n" for case in cases), encoding="utf-8")


def by_crd(cases: Iterable[Case]) -> list[list[Case]]:
    """Groups the cases that share a CRD."""
    groups: dict[str, list[Case]] = {}
    for case in cases:
        groups.setdefault(case["crd"]["metadata"]["name"] if "crd" in case else "", []).append(case)
    return list(groups.values())
