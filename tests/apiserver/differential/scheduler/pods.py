"""Generates the pod template of an application."""

from __future__ import annotations

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.scheduler import nodes
from tests.apiserver.differential.scheduler.nodes import GPU, HOST, HUGE_PAGES, RACK, ZONE

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
CUSTOM_PROFILE = "custom"
NAMESPACES = {"one": {"team": "red"}, "two": {"team": "blue"}}
"""The labels of each namespace."""
LABELS = {"app": ["web", "db", "cache"], "tier": ["front", "back"], "version": ["v1", "v2"]}
PRIORITIES = [-10, 0, 0, 0, 10, 100, 100, 1000]
_IMAGES = ["small:1", "web", "web:latest", "web:2", "db:2", "registry.example:5000/ml", "other"]


def template(choices: Choices, node_names: list[str]) -> Object:
    """Returns a pod without a name and without volumes."""
    labels = {key: choices.choice(values) for key, values in LABELS.items() if choices.chance(0.8)}
    if choices.chance(0.08):
        labels = {}
    spec = _containers_and_resources(choices)
    spec["priority"] = choices.choice(PRIORITIES)
    if choices.chance(0.06):
        spec["preemptionPolicy"] = "Never"
    if choices.chance(0.45):
        spec["schedulerName"] = CUSTOM_PROFILE
    if choices.chance(0.5):
        spec["tolerations"] = [nodes.toleration(choices) for _ in range(choices.randint(1, 3))]
    if choices.chance(0.1):
        key = choices.choice(list(nodes.LABELS))
        spec["nodeSelector"] = {key: choices.choice(nodes.LABELS[key])}

    affinity = {}
    if choices.chance(0.35):
        affinity["nodeAffinity"] = _node_affinity(choices, node_names)
    if choices.chance(0.2):
        affinity["podAffinity"] = _pod_affinity(choices, labels)
    if choices.chance(0.25):
        affinity["podAntiAffinity"] = _pod_affinity(choices, labels)
    if affinity:
        spec["affinity"] = affinity
    if choices.chance(0.35):
        spec["topologySpreadConstraints"] = _spread_constraints(choices, labels)
    metadata = {"namespace": choices.weighted({"one": 4, "two": 1}), "labels": labels}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _containers_and_resources(choices: Choices) -> Object:
    spec: Object = {"containers": [_container(choices, f"main-{n}") for n in range(choices.weighted({1: 3, 2: 1}))]}
    if choices.chance(0.3):
        spec["initContainers"] = [_container(choices, f"init-{n}") for n in range(choices.randint(1, 3))]
        for container in spec["initContainers"]:
            if choices.chance(0.5):
                container["restartPolicy"] = "Always"
    containers = [*spec["containers"], *spec.get("initContainers", ())]
    if choices.chance(0.2):
        port = {
            "containerPort": 80,
            "hostPort": choices.choice([80, 80, 443]),
            "protocol": choices.weighted({"TCP": 4, "UDP": 1}),
            "hostIP": choices.choice(["", "", "0.0.0.0", "10.0.0.1", "10.0.0.2"]),
        }
        choices.choice(containers)["ports"] = [port]
    if choices.chance(0.1):
        spec["overhead"] = choices.choice([{"cpu": "250m"}, {"cpu": "50m", "memory": "120Mi"}])
    if choices.chance(0.2):
        # A pod-level request must not be below the sum of the containers' requests.
        requests = {}
        for name in choices.some(["cpu", "memory"], 1, 2):
            unit = "m" if name == "cpu" else "Mi"
            amounts = [each["resources"]["requests"].get(name, "0").removesuffix(unit) for each in containers]
            requests[name] = f"{sum(map(int, amounts)) + choices.choice([0, 50, 700])}{unit}"
        spec["resources"] = {choices.weighted({"requests": 3, "limits": 1}): requests}
    return spec


def _container(choices: Choices, name: str) -> Object:
    requests, limits = {}, {}
    if choices.chance(0.8):
        requests["cpu"] = f"{choices.choice([0, 50, 100, 250, 333, 500, 1000, 1500])}m"
    if choices.chance(0.75):
        requests["memory"] = f"{choices.choice([0, 64, 200, 500, 1024, 2000])}Mi"
    if choices.chance(0.12):
        requests["ephemeral-storage"] = choices.choice(["1Gi", "6Gi"])
    if choices.chance(0.08):
        limits[GPU] = choices.choice(["0", "1", "2"])
    if choices.chance(0.06) and "memory" in requests:
        limits[HUGE_PAGES] = "64Mi"
    return {"name": name, "image": choices.choice(_IMAGES), "resources": {"requests": requests, "limits": limits}}


def _node_affinity(choices: Choices, node_names: list[str]) -> Object:
    affinity: Object = {}
    if choices.chance(0.2):
        terms = [nodes.node_name_term(choices, node_names) for _ in range(choices.choice([1, 2, 4, 14]))]
        affinity[REQUIRED] = {"nodeSelectorTerms": terms}
    elif choices.chance(0.4):
        terms = [nodes.node_term(choices) if choices.chance(0.95) else {} for _ in range(choices.randint(1, 2))]
        affinity[REQUIRED] = {"nodeSelectorTerms": terms}
    if not affinity or choices.chance(0.4):
        affinity[PREFERRED] = []
        for _ in range(choices.randint(1, 3)):
            term = nodes.node_term(choices) if choices.chance(0.85) else nodes.node_name_term(choices, node_names)
            affinity[PREFERRED].append({"weight": choices.randint(1, 100), "preference": term})
    return affinity


def pod_selector(choices: Choices, own_labels: dict[str, str]) -> Object | None:
    """Returns a label selector for pods, which often selects pods with `own_labels`."""
    key = choices.choice(list(LABELS))
    match choices.weighted({"own": 5, "label": 2, "values": 2, "key": 1, "empty": 0.7, "none": 0.3}):
        case "own":
            return {"matchLabels": {key: own_labels.get(key, LABELS[key][0])}}
        case "label":
            return {"matchLabels": {key: choices.choice(LABELS[key])}}
        case "values":
            operator, values = choices.choice(["In", "NotIn"]), choices.some(LABELS[key], 1, 2)
            return {"matchExpressions": [{"key": key, "operator": operator, "values": values}]}
        case "key":
            return {"matchExpressions": [{"key": key, "operator": choices.choice(["Exists", "DoesNotExist"])}]}
        case "empty":
            return {}
    return None


def _unused_label_keys(choices: Choices, selector: Object) -> list[str]:
    """Returns a value for matchLabelKeys, which must not repeat a key of the selector."""
    used = [*selector.get("matchLabels", ()), *(each["key"] for each in selector.get("matchExpressions", ()))]
    return choices.some([key for key in LABELS if key not in used], 1, 1)


def _pod_affinity(choices: Choices, labels: dict[str, str]) -> Object:
    affinity: Object = {}
    if choices.chance(0.45):
        affinity[REQUIRED] = [_pod_term(choices, labels) for _ in range(choices.weighted({1: 3, 2: 1}))]
    if not affinity or choices.chance(0.3):
        affinity[PREFERRED] = [
            {"weight": choices.randint(1, 100), "podAffinityTerm": _pod_term(choices, labels)}
            for _ in range(choices.randint(1, 3))
        ]
    return affinity


def _pod_term(choices: Choices, labels: dict[str, str]) -> Object:
    selector = pod_selector(choices, labels)
    term: Object = {"topologyKey": choices.weighted({HOST: 3, ZONE: 2, RACK: 1}), "labelSelector": selector}
    if choices.chance(0.15):
        term["namespaces"] = choices.some(list(NAMESPACES), 1, 2)
    if choices.chance(0.15):
        term["namespaceSelector"] = choices.choice([{}, *({"matchLabels": each} for each in NAMESPACES.values())])
    if selector is not None and choices.chance(0.15):
        term[choices.choice(["matchLabelKeys", "mismatchLabelKeys"])] = _unused_label_keys(choices, selector)
    return term


def _spread_constraints(choices: Choices, labels: dict[str, str]) -> list[Object]:
    constraints = []
    possible = [(key, action) for key in (HOST, ZONE, RACK) for action in ("DoNotSchedule", "ScheduleAnyway")]
    for key, action in choices.some(possible, 1, 3):
        selector = pod_selector(choices, labels)
        constraint: Object = {
            "topologyKey": key,
            "whenUnsatisfiable": action,
            "maxSkew": choices.weighted({1: 4, 2: 2, 5: 1}),
            "labelSelector": selector,
        }
        if action == "DoNotSchedule" and choices.chance(0.25):
            constraint["minDomains"] = choices.randint(1, 5)
        for policy in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            if choices.chance(0.35):
                constraint[policy] = choices.choice(["Honor", "Ignore"])
        if selector is not None and choices.chance(0.2):
            constraint["matchLabelKeys"] = _unused_label_keys(choices, selector)
        constraints.append(constraint)
    return constraints
