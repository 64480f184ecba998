"""Says where the word of a wait occurs, if it is neither a condition nor the phase, and how to wait for that."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import get_close_matches
from typing import Any

from apiserver.client import Object
from apiserver.client.conditions import list_conditions, status_of
from apiserver.testing.states import POD_STATUSES, ROLLED_OUT, find_word, is_known_state

USUAL_STATES = {
    "Deployment": ("Available", ROLLED_OUT),
    "StatefulSet": (ROLLED_OUT,),
    "DaemonSet": (ROLLED_OUT,),
    "Job": ("Complete", "Failed"),
    "CustomResourceDefinition": ("Established",),
}
"""What users mean if they wait for "Ready" or "Running" on a kind that has neither."""
WORDS_OF_PODS = ("ready", "running", "succeeded", "completed", "available")

Path = tuple[str | int, ...]


def explain_word(kind: str, obj: Object, until: str, events: Sequence[Object], *, is_ready: bool) -> str:
    """Returns advice for a wait whose word the object does not have; "" if the word may simply be yet to come.

    Args:
        kind: The kind of the object.
        obj: The object.
        until: The awaited condition or phase, as the caller has written it.
        events: The Events about the object.
        is_ready: Whether the diagnosis has found the object ready, so that more time would not have helped.
    """
    if is_known_state(kind, obj, until):
        return ""
    status, word = status_of(obj), find_word(until)
    if is_known_state(kind, obj, word):
        return f'"{word}" is not a condition of this {kind}; wait for "{word}" alone'
    lead = f'"{word}" is neither a condition nor the phase of this {kind}'

    usual = USUAL_STATES.get(kind, ())
    if usual and word.lower() in WORDS_OF_PODS and word.capitalize() not in usual:
        return f"{lead}; wait for " + " or ".join(f'"{state}"' for state in usual)
    for path, value in _walk(status, ("status",)):
        if isinstance(value, str) and value.lower() == word.lower():
            return f"{lead}, but the value of {_format_path(path)}; {_advise(obj, path, value)}"
        if str(path[-1]).lower() == word.lower() and isinstance(value, bool | int | str):
            return f"{lead}, but the field {_format_path(path)}; {_advise(obj, path, None)}"
    if any(str(event.get("reason")).lower() == word.lower() for event in events):
        return f"{lead}, but the reason of an Event about it; `kube.events` returns those"

    known = [condition["type"] for condition in list_conditions(obj)]
    if isinstance(status.get("phase"), str):
        known.append(status["phase"])
    if kind == "Pod":
        known += POD_STATUSES
    if near := get_close_matches(word, [*known, *usual], n=1, cutoff=0.8):
        return "" if near[0].lower() == word.lower() else f'{lead}; did you mean "{near[0]}"?'
    if is_ready:
        return f"{lead}; to wait for any other field, pass a function that takes the object"
    return ""


def _walk(value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """Yields the scalars in a value, with their paths."""
    if isinstance(value, dict):
        for name, child in value.items():
            yield from _walk(child, (*path, name))
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield from _walk(child, (*path, index))
    else:
        yield path, value


def _format_path(path: Path) -> str:
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path).removeprefix(".")


def _advise(obj: Object, path: Path, wanted: str | None) -> str:
    """Says how to wait until a field has the wanted value, or with None until it is true."""
    if path[1] == "conditions" and isinstance(index := path[2], int) and path[3:] == ("reason",):
        condition = status_of(obj)["conditions"][index]
        return f'wait for "{condition.get("type")}={condition.get("status")}"'
    if any(isinstance(step, int) for step in path):
        return "pass a function that takes the object and reads that field"
    read = "obj" + "".join(f'.get("{step}", {{}})' for step in path[:-1]) + f'.get("{path[-1]}")'
    return f"wait for the function `lambda obj: {read}" + ("`" if wanted is None else f' == "{wanted}"`')
