"""No assessment depends on how the user has named an object, a container, a volume, a variable or the key of a map."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from math import inf
from typing import Any
from unittest.mock import AsyncMock

import pytest

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.assessment import Assessment, assess_step
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.properties.accepted_changes import AcceptedChanges
from apiserver.explore.properties.goals import SampleStates, Start
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import Goal, write_scripts
from tests.apiserver.explore.recorded_states import Action, manifest, player, site
from tests.helpers.builders import container, deployment

PLACEHOLDERS = ["zzobject", "zzitem", "zzkey", "zzlist", "zzextra"]
"""The names in the recorded states."""
NAMES = [
    "generation", "x-kopf", "lastMessage", "conditions", "observedGeneration", "template", "duration", "message",
    "example.com/generation", "kopf", "retries", "error", "annotations", "initContainers", "example.com/touch-dummy",
    "last-applied", "containerID", "status", "restartCount",
]  # fmt: skip
"""Each placeholder gets each of these names once."""
GOALS = [goal for goal in Goal if goal not in (Goal.ANY, Goal.HANDLED, Goal.BROKEN)]  # these accept any state

States = dict[str, EndState]


def build_objects(number: int = 1, *, has_extras: bool = False, digest: str = "0a1b2c3d") -> list[Action]:
    """Returns a sample and its dependents, which have `number` below each sort of name."""
    strings = {"zzkey": f"v{number}"}
    numbers = {"zzkey": number}
    order = ["a", "b"]
    if has_extras:
        strings["zzextra"] = "more"
        numbers["zzextra"] = 1
        order.reverse()
    web = deployment("zzobject", replicas=0)
    template = web["spec"]["template"]
    template["metadata"]["annotations"] = strings
    template["spec"]["containers"] = [container(env=[{"name": "zzkey", "value": f"v{number}"}]) | {"name": "zzitem"}]
    template["spec"]["volumes"] = [{"name": "zzitem", "hostPath": {"path": f"/v{number}"}}]

    def build_config(owner: Object) -> Object:
        annotations = strings | {"zzlist": digest}
        if has_extras:
            annotations["zzextra"] = owner["metadata"]["creationTimestamp"]
        metadata = {"name": "zzobject", "labels": strings, "annotations": annotations}
        return manifest("v1", "ConfigMap", metadata=metadata, data=strings | {"zzlist": json.dumps({"zzlist": order})})

    sample = site(
        {"name": "zzobject"},
        {"lists": {"zzlist": order}},
        counts=numbers,
        undeclaredNumbers=numbers,
        undeclaredStrings=strings,
        members=[{"name": name, "size": size} for name, size in numbers.items()],
    )
    return [web, sample, build_config]


@pytest.fixture(scope="module")
def recorded() -> States:
    with player() as play:
        states = {
            "empty": play(),
            "reference": play(*build_objects()),
            "correct": play(*build_objects()),
            "other values": play(*build_objects(2)),
            "extras": play(*build_objects(has_extras=True), "deployment/zzobject", build_objects()[0]),
            "other hash": play(*build_objects(digest="4e5f6a7b")),
        }
    # The objects of the cluster itself have none of the names, and would only take time.
    for state in states.values():
        state.objects = {name: obj for name, obj in state.objects.items() if name in state.written}
    return states


def rename(value: Any, names: Mapping[str, str]) -> Any:
    """Replaces the placeholders in all strings of a value."""
    if isinstance(value, str):
        return re.sub("|".join(names), lambda match: names[match[0]], value) if "zz" in value else value
    if isinstance(value, dict):
        return {rename(key, names): rename(member, names) for key, member in value.items()}
    if isinstance(value, list | set | tuple):
        build = getattr(value, "_make", type(value))
        return build(rename(item, names) for item in value)
    if isinstance(value, EndState):
        parts = ("objects", "deleted", "written", "history", "starts")
        return replace(value, **{part: rename(getattr(value, part), names) for part in parts})
    return value


def summarize(assessment: Assessment) -> list[tuple[Any, ...]]:
    findings = [*((one, "violation") for one in assessment.violations), *assessment.warnings]
    return [(verdict, one.kind, one.name, one.field) for one, verdict in findings]


def assess_all(states: States, sample_name: str) -> dict[tuple[str, Goal | None], list[tuple[Any, ...]]]:
    """Assesses each state for each goal, and with the goal None as a run with a fault."""
    empty, reference = states["empty"], states["reference"]
    sample = Sample("site", site({"name": sample_name, "namespace": "default"}), "sites", {}, [])
    known = SampleStates(sample, [empty], [reference], {"sites", "configmaps", "deployments"}, Tolerances())
    target = known.learn_target([states["other values"]])
    results = {}
    for label in ("correct", "other values", "extras", "other hash"):
        results[label, None] = summarize(assess_step(known.expected, states[label]))
        for goal in GOALS:
            start = Start(empty, empty if goal is Goal.BESIDE else reference)
            assessment = known.assess(goal, states[label], start, target if goal is Goal.CHANGED else None)
            results[label, goal] = summarize(assessment)
    return results


@pytest.fixture(scope="module")
def original(recorded: States) -> dict:
    return assess_all(recorded, "zzobject")


def test_the_recorded_states_have_all_outcomes(original: dict):
    assert original["correct", None] == original["correct", Goal.SAMPLE] == []
    assert [finding[0] for finding in original["other hash", Goal.SAMPLE]] == ["opaque-annotation"]
    for goal in (None, *GOALS):
        assert "violation" in [finding[0] for finding in original["extras", goal] + original["other values", goal]]


@pytest.mark.parametrize("shift", range(len(NAMES)))
def test_renaming_changes_no_assessment(recorded: States, original: dict, shift: int):
    names = dict(zip(PLACEHOLDERS, NAMES[shift:] + NAMES[:shift], strict=False))
    renamed = assess_all(rename(recorded, names), names["zzobject"])
    for case, findings in original.items():
        assert Counter(renamed[case]) == Counter(rename(findings, names)), (case, names)


async def derive_checks(name: str, key: str) -> tuple[list[str], Object]:
    """Returns the ids of the checks and toggles of a sample whose changes are all accepted, and its second object."""
    part = {"properties": {"replicas": {"type": "integer"}, "resources": {"type": "object"}}}
    maps = {
        "parts": {"type": "object", "additionalProperties": part},
        "groups": {"type": "object", "additionalProperties": {"type": "array", "items": part}},
    }
    spec = {
        "image": "nginx",
        "title": "nginx",
        "engine": "nginx",
        "selector": {key: name},
        "parts": {key: {"replicas": 3}},
        "groups": {key: [{"replicas": 3}]},
    }
    maps["engine"] = {"type": "string", "enum": ["nginx", "caddy"]}
    obj = site({"name": name, "namespace": "default"}, spec)
    sample = Sample("site", obj, "sites", {"properties": {"spec": {"properties": maps}}}, [])
    accepted = AcceptedChanges(sample, {name}, lambda _: True, all_fields=True, budget_s=inf)
    await accepted.find(None)
    scripts = {
        script.check.id: script
        for script in write_scripts(sample, accepted.list_checked(), accepted.broken, [], [], None)
    }
    [step] = scripts["independence:site:name"].stages[0].steps
    return [*scripts, *(toggle.id for toggle in accepted.toggles)], step["apply"]


@pytest.mark.parametrize("key", ["git-ref", "name", "selector", "storage", "paused", "secret", "namespaces"])
async def test_renaming_changes_no_derived_check(key: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(AcceptedChanges, "_reject", AsyncMock(return_value=None))
    original, _ = await derive_checks("zzobject", "zzkey")
    renamed, second = await derive_checks("nginx", key)
    assert renamed == rename(original, {"zzkey": key})
    assert (second["spec"]["image"], second["spec"]["selector"]) == ("nginx", {key: "other-nginx"})
    assert second["spec"]["engine"] == "nginx"
