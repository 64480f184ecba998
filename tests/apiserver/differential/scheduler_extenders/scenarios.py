"""Generates extenders, pods, and the responses that the extenders give for each pod.

kube-scheduler breaks ties at random. So NodeAffinity is the only score plugin, and each pod ranks the nodes in steps of 7 points.
An extender's points are multiples of 10, so no two nodes get the same sum.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.helpers import builders

NODES = ("a", "b", "c", "d")
CASES = 25
"""The number of pods in a scenario."""
_UNKNOWN_NODE = "unknown"
_REASONS = ("busy", "busy", "no license", "too hot, sorry", "")
_ODD_BODIES = ("", "null", "{}", "[]", "[null]", "7", '"ok"', "<html>", '{"Error": ', "NaN")
_WRONG_FIELDS: tuple[Object, ...] = (
    {"NodeNames": "a"},
    {"NodeNames": [1]},
    {"NodeNames": [None]},
    {"Nodes": ["a"]},
    {"Nodes": {"items": ["a"]}},
    {"Nodes": {"items": [{"metadata": {"name": 1}}]}},
    {"FailedNodes": ["a"]},
    {"FailedNodes": {"a": 1}},
    {"FailedNodes": {"a": None}},
    {"FailedAndUnresolvableNodes": {"a": ["busy"]}},
    {"Error": False},
    {"Error": {}},
)


class Case(NamedTuple):
    """A pod, and for each path, such as "/0/filter", the status and the body of the response."""

    pod: Object
    responses: dict[str, tuple[int, str]]


class Scenario(NamedTuple):
    """`extenders` lack their `urlPrefix`. `bound_pods` have a lower priority than the pods of the cases."""

    name: str
    extenders: list[Object]
    bound_pods: list[Object]
    cases: list[Case]


def configuration(extenders: list[Object], url: str, backoff_s: int) -> Object:
    score = {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeAffinity", "weight": 7}]}
    return {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "podInitialBackoffSeconds": backoff_s,
        "podMaxBackoffSeconds": backoff_s,
        "profiles": [{"plugins": {"score": score}}],
        "extenders": [extender | {"urlPrefix": f"{url}/{number}"} for number, extender in enumerate(extenders)],
    }


def node(name: str) -> Object:
    resources = {"cpu": "1", "memory": "16Gi", "pods": "20"}
    return builders.node(name, metadata={"labels": {"name": name}}, status={"allocatable": resources})


def generate(name: str) -> Scenario:
    choices = Choices(name)
    extenders = []
    for _ in range(choices.choice([1, 2])):
        extender = {"weight": choices.choice([1, 1, 2, 5]), "nodeCacheCapable": choices.chance(0.6)}
        verbs = choices.choice([("filter", "prioritize")] * 6 + [("filter",), ("prioritize",)])
        extenders.append(extender | {"ignorable": choices.chance(0.35)} | {f"{verb}Verb": verb for verb in verbs})
    bound_pods = []
    if choices.chance(0.4):
        bound_pods.append(builders.pod("low", nodeName=choices.choice(NODES), priority=-1))
    cases = [_case(choices, f"pod-{number}", extenders) for number in range(CASES)]
    return Scenario(name, extenders, bound_pods, cases)


def _case(choices: Choices, name: str, extenders: list[Object]) -> Case:
    preferred = []
    for rank, node_name in enumerate(choices.sample(NODES, len(NODES))):
        preference = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node_name]}]}
        preferred.append({"weight": 100 - rank, "preference": preference})
    feasible = choices.sample(NODES, choices.choice([1, 2, 3, 3, 4, 4, 4, 4]))
    term = {"matchExpressions": [{"key": "name", "operator": "In", "values": list(feasible)}]}
    affinity = {
        "preferredDuringSchedulingIgnoredDuringExecution": preferred,
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]},
    }
    responses = {}
    # The ignorable extenders are called last. Most responses name only nodes that the extender before has returned.
    for number, extender in sorted(enumerate(extenders), key=lambda entry: entry[1]["ignorable"]):
        if "filterVerb" in extender:
            share = choices.choice([0, 0.6, 0.8, 1, 1])
            passed = [node_name for node_name in feasible if choices.chance(share)]
            result = _filter_result(choices, feasible, passed, sends_names=extender["nodeCacheCapable"])
            responses[f"/{number}/filter"] = _response(choices, result)
            feasible = passed
        if "prioritizeVerb" in extender:
            responses[f"/{number}/prioritize"] = _response(choices, _priorities(choices))
    return Case(builders.pod(name, affinity={"nodeAffinity": affinity}), responses)


def _filter_result(choices: Choices, sent: list[str], passed: list[str], *, sends_names: bool) -> Object:
    returned = list(passed)
    if returned and choices.chance(0.1):
        returned.append(choices.choice(returned))
    if choices.chance(0.06):
        returned.append(choices.choice([*NODES, _UNKNOWN_NODE]))
    result: Object = {}
    usual = "NodeNames" if sends_names else "Nodes"
    for field in choices.choice([[usual]] * 10 + [["NodeNames"], ["Nodes"], ["NodeNames", "Nodes"], []]):
        if field == "NodeNames":
            result[field] = returned
        else:
            names = returned[1:] if result else returned  # two lists differ, to show which of them counts
            result[field] = {"items": [{"metadata": {"name": name}} for name in names]}
    if choices.chance(0.3):  # as Go encodes empty fields
        result = {"Nodes": None, "NodeNames": None, "FailedNodes": None, "Error": ""} | result

    failed = [name for name in sent if name not in passed]
    if choices.chance(0.2):
        failed += choices.sample([*NODES, _UNKNOWN_NODE], 2)
    for field, share in [("FailedNodes", 0.7), ("FailedAndUnresolvableNodes", 0.25)]:
        if reasons := {name: choices.choice(_REASONS) for name in failed if choices.chance(share)}:
            result[field] = reasons
    if choices.chance(0.05):
        result["Error"] = "the database is down"
    if choices.chance(0.06):
        result |= choices.choice(_WRONG_FIELDS)
    return _respell(choices, result)


def _priorities(choices: Choices) -> list[Object]:
    hosts = choices.sample(NODES, choices.choice([2, 3, 4, 4]))
    if choices.chance(0.25):
        hosts += [choices.choice([*NODES, _UNKNOWN_NODE]) for _ in range(2)]
    lowest, highest = choices.choice([(0, 2), (0, 10), (0, 10), (0, 100), (-10, 10), (-9, -1), (0, 10**12)])
    priorities: list[Object] = [{"Host": host, "Score": choices.randint(lowest, highest)} for host in hosts]
    if choices.chance(0.15):
        choices.choice(priorities)["Score"] = choices.choice([2.5, 5.0, "5", None, True, 2**63])
    if choices.chance(0.1):
        del choices.choice(priorities)[choices.choice(["Host", "Score"])]
    return [_respell(choices, priority) for priority in priorities]


def _respell(choices: Choices, fields: Object) -> Object:
    if choices.chance(0.3):
        return {key.lower(): value for key, value in fields.items()}
    return fields


def _response(choices: Choices, result: Any) -> tuple[int, str]:
    body = json.dumps(result)
    match choices.weighted({"plain": 86, "status": 5, "odd body": 6, "trailing text": 3}):
        case "status":
            return choices.choice([201, 400, 404, 500, 503]), body
        case "odd body":
            return 200, choices.choice(_ODD_BODIES)
        case "trailing text":
            return 200, f"\n{body}\ndone"
    return 200, body
