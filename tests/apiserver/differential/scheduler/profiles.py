"""Generates the KubeSchedulerConfiguration of a scenario: the default profile, and one with other arguments and weights."""

from __future__ import annotations

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.scheduler.nodes import GPU, HOST, HUGE_PAGES, RACK, ZONE, node_term
from tests.apiserver.differential.scheduler.pods import CUSTOM_PROFILE, PREFERRED, REQUIRED

_RESOURCES = ["cpu", "memory", "ephemeral-storage", GPU, HUGE_PAGES]
_SCORE_PLUGINS = [
    "TaintToleration",
    "NodeAffinity",
    "NodeResourcesFit",
    "PodTopologySpread",
    "InterPodAffinity",
    "NodeResourcesBalancedAllocation",
    "ImageLocality",
]


def configuration(choices: Choices) -> Object:
    arguments = {"NodeResourcesFit": _fit_arguments(choices)}
    if choices.chance(0.4):
        names = choices.some(_RESOURCES, 1, 4)
        arguments["NodeResourcesBalancedAllocation"] = {"resources": [{"name": name, "weight": 1} for name in names]}
    if choices.chance(0.4):
        arguments["InterPodAffinity"] = {
            "hardPodAffinityWeight": choices.choice([0, 1, 30, 100]),
            "ignorePreferredTermsOfExistingPods": choices.chance(0.5),
        }
    if choices.chance(0.4):
        constraints = []
        for key in choices.some([HOST, ZONE, RACK], 0, 2):
            action = choices.choice(["DoNotSchedule", "ScheduleAnyway"])
            constraints.append({"topologyKey": key, "maxSkew": choices.randint(1, 3), "whenUnsatisfiable": action})
        arguments["PodTopologySpread"] = {"defaultingType": "List", "defaultConstraints": constraints}
    if choices.chance(0.25):
        affinity: Object = {PREFERRED: [{"weight": choices.randint(1, 100), "preference": node_term(choices)}]}
        if choices.chance(0.5):
            affinity[REQUIRED] = {"nodeSelectorTerms": [node_term(choices), node_term(choices)]}
        arguments["NodeAffinity"] = {"addedAffinity": affinity}

    changed = choices.some(_SCORE_PLUGINS, 0, 3)
    score = {
        "enabled": [{"name": name, "weight": choices.randint(1, 9)} for name in changed[:2]],
        "disabled": [{"name": name} for name in changed[2:]],
    }
    custom = {
        "schedulerName": CUSTOM_PROFILE,
        "plugins": {"score": score},
        "pluginConfig": [{"name": name, "args": args} for name, args in arguments.items()],
    }
    return {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "percentageOfNodesToScore": 100,
        "profiles": [{"schedulerName": "default-scheduler"}, custom],
    }


def _fit_arguments(choices: Choices) -> Object:
    strategy: Object = {
        "type": choices.weighted({"LeastAllocated": 1, "MostAllocated": 2, "RequestedToCapacityRatio": 2})
    }
    if choices.chance(0.7):
        names = choices.some(_RESOURCES, 1, 5)
        strategy["resources"] = [{"name": name, "weight": choices.choice([1, 1, 2, 3, 50])} for name in names]
    if strategy["type"] == "RequestedToCapacityRatio":
        utilizations = sorted(choices.some([0, 10, 33, 50, 80, 100], 1, 4))
        shape = [{"utilization": utilization, "score": choices.randint(0, 10)} for utilization in utilizations]
        strategy["requestedToCapacityRatio"] = {"shape": shape}
    arguments: Object = {"scoringStrategy": strategy}
    if choices.chance(0.15):
        arguments["ignoredResources"] = [GPU, "cpu"]
    elif choices.chance(0.15):
        arguments["ignoredResourceGroups"] = [GPU.partition("/")[0]]
    return arguments
