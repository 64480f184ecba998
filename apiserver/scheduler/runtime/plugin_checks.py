"""Validates plugins against the protocols of extension_points.py, so that no method or attribute is silently ignored."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Iterator, Sequence
from difflib import get_close_matches
from functools import cache
from typing import Any, get_args

from apiserver.scheduler.events import NODE_AND_POD_EVENTS
from apiserver.scheduler.extension_points import OptionalExtension, Plugin, Promise
from apiserver.scheduler.runtime.plugin_results import ClusterPlugin
from kvcluster.support.configuration.argument_types import find_mismatch
from kvcluster.support.predicates import find_parameter_mismatch


def _declared_methods(protocols: object) -> dict[str, Callable[..., Any]]:
    """Returns the methods that the protocols of a union declare themselves, by name."""
    members = (member for protocol in get_args(protocols) for member in vars(protocol).items())
    return {name: method for name, method in members if getattr(method, "__isabstractmethod__", False)}


EXTENSION_POINTS = _declared_methods(Plugin)
PROMISES = _declared_methods(Promise)
METHODS = EXTENSION_POINTS | _declared_methods(OptionalExtension) | PROMISES

PREREQUISITES = {
    "normalize_scores": ("score",),
    "track": ("sign",),
    "queueing_hint": ("events",),
    "reads": ("sign",),
    "filter_nodes": ("filter", "sign"),
    "score_nodes": ("score", "sign"),
    "needs_score": ("score",),
}
"""The attributes that a plugin must also have for each of these methods to be called."""

UPSTREAM_NAMES = {"less": "sort_key", "queuesort": "sort_key", "normalize": "normalize_scores", "signpod": "sign"}
"""Maps upstream's method names to ours. The keys are in lower case and without underscores."""

ATTRIBUTES = {"events": Sequence[str], "binding_limit_s": float}
"""The types of the optional attributes of a plugin."""

RESOURCE_EVENT = re.compile(
    r"(((?P<group>[a-z0-9.-]+)/)?(?P<version>[a-z0-9-]+)/)?(?P<plural>[a-z0-9-]+)/(Add|Update|Delete)"
)
"""An event of any other resource, such as "storage.k8s.io/v1/storageclasses/Update"."""

MIN_SIMILARITY = 0.81
"""The similarity cutoff for typos. It is just above the similarity of "store" and "score"."""


def find_methods(plugin: object) -> dict[str, Callable[..., Any]]:
    """Returns the methods that the scheduler calls. An inherited promise does not count: the subclass may have other rules."""
    methods = {name: method for name in METHODS if callable(method := getattr(plugin, name, None))}
    return {name: method for name, method in methods.items() if name not in PROMISES or name in vars(type(plugin))}


def find_problems(plugin: object) -> Iterator[str]:
    """Yields the reasons why the scheduler would not call a plugin as its author expects, the most specific first."""
    present = find_methods(plugin)
    for name in dir(type(plugin)):
        if name.startswith("_") or name in METHODS or not inspect.isroutine(getattr(type(plugin), name, None)):
            continue
        parameters = _list_parameters(getattr(plugin, name))
        if name == "use" and len(parameters) == 1:
            yield "has a method 'use', which is never called; request informers in `start(handle)`, from `handle.informers`"
        # A name that resembles `start`, such as `restart`, says too little.
        meant = "start" if parameters == ["handle"] else _find_similar(name)
        if meant is not None and meant not in present:
            yield f"has a method {name!r}, which is never called; did you mean {meant!r}? If it is a helper, name it '_{name}'"
    for name in present:
        if inspect.iscoroutinefunction(getattr(plugin, name)) and not inspect.iscoroutinefunction(METHODS[name]):
            yield f"has an async method {name!r}, which must be synchronous; do I/O in 'prepare'"
        for needed in PREREQUISITES.get(name, ()):
            if not hasattr(plugin, needed):
                yield f"has a method {name!r}, which is never called without {needed!r}"
    yield from _find_attribute_problems(plugin)
    for name in ("pre_score", "needs_score"):
        if name in present and "sign" in present:
            yield f"has a method {name!r}, which is never called together with 'sign'; remove one of them"
    if EXTENSION_POINTS.keys().isdisjoint(present) and not isinstance(plugin, ClusterPlugin):
        yield f"implements no extension point; expected one of: {', '.join(EXTENSION_POINTS)}"
    for name in present:
        for arguments in _list_calls(plugin, name):
            if mismatch := find_parameter_mismatch(getattr(plugin, name), arguments):
                yield f"has a method {name!r}, which {mismatch}"


def _list_parameters(method: Callable[..., Any]) -> list[str]:
    try:
        return list(inspect.signature(method).parameters)
    except ValueError:  # a method that is written in C
        return []


def _list_calls(plugin: object, name: str) -> Iterator[Sequence[str]]:
    """Yields the names of the arguments for each way in which the scheduler calls a method."""
    if name != "queueing_hint":
        _self, *arguments = inspect.signature(METHODS[name]).parameters
        yield arguments
        return
    for event in getattr(plugin, "events", ()):
        if RESOURCE_EVENT.fullmatch(event):
            yield ["event", "old", "new"] if event.endswith("/Update") else ["event", "obj"]


def _find_attribute_problems(plugin: object) -> Iterator[str]:
    """Yields a reason for each attribute that has the wrong type, an unknown value, or a misspelled name."""
    for name in METHODS:
        value = getattr(plugin, name, None)
        if value is not None and not callable(value) and hasattr(type(plugin), name) and name not in PROMISES:
            yield f"has an attribute {name!r}, which must be a method"
    for name, hint in ATTRIBUTES.items():
        if not hasattr(plugin, name):
            # Only the class is searched, because an instance may keep state of its own, such as an asyncio `event`.
            for similar in get_close_matches(name, dir(type(plugin)), n=1, cutoff=MIN_SIMILARITY):
                if not similar.startswith("_") and not callable(getattr(type(plugin), similar)):
                    yield f"has an attribute {similar!r}, which is never read; did you mean {name!r}?"
        elif mismatch := find_mismatch(name, getattr(plugin, name), hint):
            yield f"has {mismatch}"
            return
    resource_events = [event for event in getattr(plugin, "events", ()) if event not in ("*", *NODE_AND_POD_EVENTS)]
    for event in resource_events:
        if not _is_resource_event(event):
            yield (
                f"has the event {event!r}, which never happens; expected one of {', '.join(NODE_AND_POD_EVENTS)}, "
                'or a resource followed by /Add, /Update or /Delete, such as "apps/v1/deployments/Add"'
            )
    if callable(getattr(plugin, "queueing_hint", None)) and not resource_events:
        yield "has a method 'queueing_hint', which is never called for the events of nodes and pods"


def _is_resource_event(event: str) -> bool:
    """Returns whether the event names a change of a resource. Any resource with a group may exist, as a custom one."""
    from apiserver.objects.kinds.index import KINDS  # noqa: PLC0415 - the scheduler starts faster without the kinds

    match = RESOURCE_EVENT.fullmatch(event)
    if match is None:
        return False
    return bool(match["group"]) or f"{match['version'] or 'v1'} {match['plural']}" in KINDS


@cache
def _find_similar(name: str) -> str | None:
    """Returns the known method that differs from this name only in case, underscores, letter order or a typo."""
    # A promise is left out. Its misspelling costs only speed, and a helper may well be named `read` or `score_node`.
    known = {method.replace("_", ""): method for method in METHODS if method != "start" and method not in PROMISES}
    known |= UPSTREAM_NAMES
    letters = name.replace("_", "").lower()
    similar = [known_name for known_name in known if sorted(known_name) == sorted(letters)]
    similar = similar or get_close_matches(letters, known, n=1, cutoff=MIN_SIMILARITY)
    return known[similar[0]] if similar else None
