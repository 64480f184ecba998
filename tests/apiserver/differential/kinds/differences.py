"""Compares two responses: the status code, the object with its managedFields, the warnings, the causes of an error, and
the layout of the JSON.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

from apiserver.client import Object
from tests.apiserver.differential.fields import ABSENT, FieldDifference, differing_fields, differing_orders
from tests.apiserver.differential.kinds.layout import ENDING
from tests.apiserver.differential.kinds.session import DYNAMIC_PORT, Request, Response

ACCEPTED, STORED, REPORTED = "accepted", "stored", "reported"
"""What a difference changes: whether a request is accepted, the objects in the response, or only an error or a warning."""

REPEATED_CAUSE = "only real repeats a cause"

_NODE_PORT = re.compile(rf"(?<=:){DYNAMIC_PORT}(?=/)")
_TOKEN_VOLUME = re.compile("kube-api-access-[a-z0-9]{5}")  # each server chooses its own name
_VARIABLE_PARTS = re.compile(r'"(?:[^"\\]|\\.)*"|\[[^\]]*\]|\{.*\}|\bx?-?\d+\b')


class Difference(NamedTuple):
    """One way in which two responses differ.

    Attributes:
        effect: ACCEPTED, STORED or REPORTED.
        signature: A summary without names and values. Differences with the same signature probably have the same cause.
        detail: The values.
    """

    effect: str
    signature: str
    detail: str


def compare(request: Request, real: Response, ours: Response) -> list[Difference]:
    if real.is_accepted != ours.is_accepted:
        side, error = ("ours", ours) if real.is_accepted else ("real", real)
        causes = _causes(error)
        summary = (
            f"{_last_fields(causes[0][0])}: {_generalize(causes[0][2])}" if causes else _generalize(_message(error))
        )
        return [Difference(ACCEPTED, f"only {side} rejects, {error.code}: {summary}", f"{side}: {_message(error)}")]
    differences = list(_compare_objects(request, real, ours) if real.is_accepted else _compare_errors(real, ours))
    if real.content_type != ours.content_type and real.code == ours.code:
        return [
            Difference(REPORTED, f"{real.code} as {real.content_type}, ours as {ours.content_type}", request.accept)
        ]
    if real.code == ours.code:
        for order in differing_orders(real.layout, ours.layout):
            differences.append(Difference(REPORTED, f"the order of {_last_fields(order.path)}", str(order)))
        if real.layout.get(ENDING) != ours.layout.get(ENDING) and not request.is_watch:
            differences.append(
                Difference(REPORTED, "the final newline", f"real {real.layout.get(ENDING)}: {_message(real)}")
            )
        for side, one, other in (("real", real, ours), ("ours", ours, real)):
            for warning in Counter(one.warnings) - Counter(other.warnings):
                field, _, text = warning.partition(": ")
                summary = (
                    f"{_last_fields(field)}: {_generalize(text)}" if text else _generalize(warning.replace("\\", ""))
                )
                differences.append(Difference(REPORTED, f"only {side} warns: {summary}", warning))
    return differences


def _compare_objects(request: Request, real: Response, ours: Response) -> Iterator[Difference]:
    if real.code != ours.code:
        yield Difference(REPORTED, f"{request.method}: real {real.code}, ours {ours.code}", "")
    fields = list(differing_fields(_comparable(real.body), _comparable(ours.body)))
    # Other differences usually cause those in managedFields and resourceVersion.
    fields = [field for field in fields if not re.search(r"\.managedFields|\.resourceVersion", field.path)] or fields
    for field in fields:
        where = "managedFields " if ".managedFields" in field.path else ""
        yield Difference(STORED, f"{where}{_last_fields(field.path)}: {_shapes(field)}", str(field))


def _comparable(value: Any) -> Any:
    """Gives the entries of managedFields their identities as keys, so that a difference names the entry."""
    if isinstance(value, list):
        return [_comparable(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {
        key: _comparable(inner) if key in ("items", "events", "rows", "object", "metadata") else inner
        for key, inner in value.items()
    }
    if value.get("kind") == "SelfSubjectRulesReview":  # kube-apiserver lists the rules in the order of a Go map
        result["status"] = {
            key: sorted(inner, key=str) if key.endswith("Rules") else inner for key, inner in value["status"].items()
        }
    if value.get("cells"):  # each server chooses its own node ports
        result["cells"] = [_NODE_PORT.sub("<port>", cell) if isinstance(cell, str) else cell for cell in value["cells"]]
    if entries := result.get("managedFields"):
        names = [
            " ".join(entry.get(key, "") for key in ("manager", "operation", "subresource")).strip() for entry in entries
        ]
        result["managedFields"] = {"order": ", ".join(names)} | {
            f"[{name}]": entry for name, entry in zip(names, entries, strict=True)
        }
    return result


def _compare_errors(real: Response, ours: Response) -> Iterator[Difference]:
    messages = f"real: {_message(real)}\nours: {_message(ours)}"
    if (real.code, real.body.get("reason")) != (ours.code, ours.body.get("reason")):
        verdicts = [f"{response.code} {response.body.get('reason', '')}" for response in (real, ours)]
        summary = _generalize(_message(ours if _causes(real) else real))
        yield Difference(REPORTED, f"real {verdicts[0]}, ours {verdicts[1]}: {summary}", messages)
        return
    for side, one, other in (("real", real, ours), ("ours", ours, real)):
        surplus = Counter(cause[:2] for cause in _causes(one)) - Counter(cause[:2] for cause in _causes(other))
        if one is real and surplus:
            surplus = Counter(cause[:2] for cause in set(_causes(real))) - Counter(cause[:2] for cause in _causes(ours))
            if not surplus:
                yield Difference(REPORTED, REPEATED_CAUSE, messages)
        unmatched = [cause for cause in _causes(one) if cause not in _causes(other)] + _causes(one)
        for key in surplus:
            field, reason, message = next(cause for cause in unmatched if cause[:2] == key)
            signature = f"only {side} has the cause {_last_fields(field)}: {_generalize(message)}"
            yield Difference(REPORTED, signature, f"{field}: {reason}\n{messages}")


def _causes(response: Response) -> list[tuple[str, str, str]]:
    causes: list[Object] = (response.body.get("details") or {}).get("causes") or []
    return [
        (_TOKEN_VOLUME.sub("<name>", cause.get("field", "")), cause.get("reason", ""), cause.get("message", ""))
        for cause in causes
    ]


def _message(response: Response) -> str:
    return response.body.get("message", "")


def _last_fields(path: str) -> str:
    return ".".join(re.sub(r"\[[^\]]*\]|k:\{[^}]*\}\.?", "", path).strip(".").split(".")[-2:])[:60]


def _shapes(field: FieldDifference) -> str:
    def shape(value: Any) -> str:
        return repr(value) if not value or value == ABSENT else type(value).__name__

    return f"real {shape(field.real)}, ours {shape(field.ours)}"


def _generalize(message: str) -> str:
    message = re.sub(r"Operation cannot be fulfilled on \S+|[0-9a-f-]{36}", "", message)
    return " ".join(_VARIABLE_PARTS.sub("_", message).split())[:90]
