"""Any change of one field, list item or object of a recorded state is reported, or is listed as not compared."""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from apiserver.client import Object
from apiserver.diagnosis.differences import join_path
from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import DERIVED_KINDS, ObjectName
from tests.apiserver.explore.recorded_states import network_policy, player, random_word, role, secret, site
from tests.helpers.builders import config_map, container, deployment, job, pvc, service

Keys = tuple[str | int, ...]
IDENTITY = [("apiVersion",), ("kind",), ("metadata", "name"), ("metadata", "namespace")]
"""The fields that are part of an object's name. To change one is to remove the object, and to add another."""


class Mutation(NamedTuple):
    name: ObjectName
    keys: Keys
    operation: str


class Recording:
    """A state that equals its references, and all changes of it."""

    def __init__(self, references: list[EndState], state: EndState) -> None:
        self.expected = ExpectedState(references)
        self.gaps = self.expected.not_compared()
        self.state = state
        self.mutations = [
            Mutation(name, keys, operation)
            for name in sorted(state.written & state.objects.keys())
            for keys, operation in list_mutations(state.objects[name], ())
        ]


def actions() -> list[Any]:
    def settings_of(exposed: Object) -> Object:
        return config_map(url=f"db://{password}@{exposed['spec']['clusterIP']}:80", rate="20", dns="10.0.0.53")

    password, web = random_word(), deployment("web", replicas=2)
    web["spec"]["template"]["spec"]["containers"] = [container(args=["--from", "a", "--to", "b"])]
    handled = {"kopf.zalando.org/last-handled-configuration": json.dumps({"spec": {"size": 2}})}
    conditions = [{"type": "Ready", "status": "True", "observedGeneration": 1, "message": "ok"}]
    return [
        secret(password=password), web, job(), pvc("data"), role(secrets="get", pods="*"), network_policy({}),
        service("web", selector={"app": "web"}, type="NodePort"), settings_of,
        site({"annotations": handled}, {"until": "2030-01-01T00:00:00Z", "set": ["a", "b"]}, conditions=conditions, peers=[]),
    ]  # fmt: skip


@pytest.fixture(scope="module")
def recording() -> Recording:
    with player() as play:
        *references, state = (play(*actions()) for _ in range(3))
    recorded = Recording(references, state)
    assert recorded.expected.compare(state).differences == []
    return recorded


def list_mutations(value: Any, keys: Keys) -> Iterator[tuple[Keys, str]]:
    if keys in IDENTITY or keys == ("metadata", "managedFields") or value is None:
        return
    if keys != ("metadata",):
        yield keys, "remove"
    if isinstance(value, dict | list):
        yield keys, "add"
        for key, member in value.items() if isinstance(value, dict) else enumerate(value):
            yield from list_mutations(member, (*keys, key))
    else:
        yield keys, "change"
    if isinstance(value, list) and value != value[::-1]:
        yield keys, "reverse"


def read(value: Any, keys: Keys) -> Any:
    for key in keys:
        value = value[key]
    return value


def mutate(state: EndState, mutation: Mutation) -> EndState:
    name, keys, operation = mutation
    holder = {name: copy.deepcopy(state.objects[name])}
    parent, last = read(holder, (name, *keys)[:-1]), (name, *keys)[-1]
    value = parent[last]
    if operation == "remove":
        del parent[last]
    elif operation == "reverse":
        value.reverse()
    elif operation == "change" and isinstance(value, str):
        parent[last] = (
            re.sub(r"\d", lambda digit: str(9 - int(digit[0])), value, count=1)
            if re.search(r"\d", value)
            else f"{value}x"
        )
    elif operation == "change":
        parent[last] = not value if isinstance(value, bool) else value + 1
    elif isinstance(value, list):
        value.append(value[0] if value else {})
    elif keys:
        value["added"] = "eA=="
    else:
        holder[name._replace(name="added")] = value
    others = {key: obj for key, obj in state.objects.items() if key != name}
    return replace(state, objects=others | holder, written=state.written | holder.keys())


def is_listed(recording: Recording, mutation: Mutation) -> bool:
    """Returns whether an entry names this very field or one around it. One about order covers only another order."""
    name, keys, operation = mutation
    patterns = [""]
    for key in keys:
        step = (
            r"\[[^\]]*\]"
            if isinstance(key, int)
            else re.escape(join_path("x" * bool(patterns[-1]), key).removeprefix("x"))
        )
        patterns.append(patterns[-1] + step)
    for gap in recording.gaps:
        is_of_object = gap.name.group_kind == name.group_kind and re.fullmatch(
            gap.name.name.replace("*", ".*"), name.name
        )
        if "order" in gap.reason:
            paths = patterns[-1:] if operation == "reverse" else []
        else:
            paths = (patterns[-1:] if operation == "remove" else []) if "empty" in gap.reason else patterns
        if is_of_object and any(re.fullmatch(path, gap.path) for path in paths):
            return True
    value = read(recording.state.objects[name], keys)
    if operation == "remove" and isinstance(value, dict) and value:
        return all(is_listed(recording, Mutation(name, (*keys, key), operation)) for key in value)
    return False


def is_noticed(recording: Recording, mutation: Mutation) -> bool:
    is_reported = bool(recording.expected.compare(mutate(recording.state, mutation)).differences)
    return is_reported or is_listed(recording, mutation)


@settings(max_examples=25, deadline=None)
@given(st.data())
def test_a_random_change_is_reported_or_listed(recording: Recording, data: st.DataObject):
    assert is_noticed(recording, data.draw(st.sampled_from(recording.mutations)))


@pytest.mark.slow(of="test_a_random_change_is_reported_or_listed")
def test_every_change_is_reported_or_listed(recording: Recording):
    assert [mutation for mutation in recording.mutations if not is_noticed(recording, mutation)] == []


def test_the_references_disagree_only_on_the_random_values(recording: Recording):
    gaps = [gap for gap in recording.gaps if not gap.is_routine and gap.name.group_kind not in DERIVED_KINDS]
    assert [(str(gap.name), gap.path) for gap in gaps] == [
        ("configmap/c", "data.url"),
        ("secret/login", "data.password"),
        ("service/web", "spec.ports[].nodePort"),
    ]
