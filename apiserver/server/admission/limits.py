"""LimitRanger admission plugin: defaults container resources, and enforces LimitRanges on pods and PVCs.

An error lists all violated limits of a LimitRange.
Upstream: plugin/pkg/admission/limitranger.
"""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.objects.meta import Object, canonical_quantity, parse_quantity
from apiserver.objects.placement import pod_amounts
from apiserver.server.admission.chain import CREATE, UPDATE, Attributes, Plugin, PluginStep, reject

RANGES = "limitranges"
ANNOTATION = "kubernetes.io/limit-ranger"
_LISTS = {"containers": "container", "initContainers": "init container"}


async def _limits(attributes: Attributes) -> list[list[Object]]:
    """spec.limits of each LimitRange in the namespace."""
    found = await attributes.objects.list_known(RANGES, attributes.namespace)
    return [(each.get("spec") or {}).get("limits") or [] for each in found]


def _containers(pod: Object) -> list[tuple[str, Object]]:
    """The containers of a pod, each paired with the word "container" or "init container"."""
    return [(word, each) for field, word in _LISTS.items() for each in pod["spec"].get(field) or ()]


# Defaults -------------------------------------------------------------------------------------------------------------


async def _set_defaults(attributes: Attributes) -> None:
    pod = attributes.obj
    lists = {field: [dict(each) for each in pod["spec"][field]] for field in _LISTS if pod["spec"].get(field)}
    pod["spec"] = {**pod["spec"], **lists}  # a resized pod shares its containers with the stored one
    for limits in await _limits(attributes):
        defaults: dict[str, Object] = {"requests": {}, "limits": {}}
        for limit in limits:
            if limit.get("type") == "Container":
                defaults["requests"] |= limit.get("defaultRequest") or {}
                defaults["limits"] |= limit.get("default") or {}
        done = [text for word, container in _containers(pod) for text in _fill(word, container, defaults)]
        if done:
            annotations = pod["metadata"].get("annotations") or {}
            pod["metadata"]["annotations"] = {**annotations, ANNOTATION: f"LimitRanger plugin set: {'; '.join(done)}"}


def _fill(word: str, container: Object, defaults: dict[str, Object]) -> Iterator[str]:
    """Sets missing requests and limits of a container. Yields the entries of the annotation that lists them."""
    for field, amounts in defaults.items():
        resources = container.get("resources") or {}
        said = resources.get(field) or {}
        missing = {name: amount for name, amount in amounts.items() if name not in said}
        if missing:
            container["resources"] = {**resources, field: {**missing, **said}}
            yield f"{', '.join(sorted(missing))} {field[:-1]} for {word} {container.get('name', '')}"


# Limits ---------------------------------------------------------------------------------------------------------------


async def _check_pod(attributes: Attributes) -> None:
    pod = attributes.obj
    users = {"Container": [each.get("resources") or {} for _, each in _containers(pod)]}
    for limits in await _limits(attributes):
        if any(limit.get("type") == "Pod" for limit in limits):
            users["Pod"] = [{field: pod_amounts(pod["spec"], field) for field in ("requests", "limits")}]
        pairs = [(limit, user) for limit in limits for user in users.get(limit["type"], ())]
        _reject_any(attributes, [why for limit, user in pairs for why in _violations(limit, user)])


async def _check_claim(attributes: Attributes) -> None:
    requests = ((attributes.obj.get("spec") or {}).get("resources") or {}).get("requests") or {}
    if (attributes.old or {}).get("metadata", {}).get("deletionTimestamp"):
        return
    for limits in await _limits(attributes):
        mine = [limit for limit in limits if limit.get("type") == "PersistentVolumeClaim"]
        _reject_any(attributes, [why for limit in mine for why in _pvc_violations(limit, requests)])


def _reject_any(attributes: Attributes, causes: list[str]) -> None:
    different = list(dict.fromkeys(causes))
    if different:
        raise reject(attributes, different[0] if len(different) == 1 else f"[{', '.join(different)}]")


def _violations(limit: Object, resources: Object) -> Iterator[str]:
    """Yields a message for each way in which a pod or container violates a limit."""
    requests, limits = resources.get("requests") or {}, resources.get("limits") or {}
    for name, least in sorted((limit.get("min") or {}).items()):
        yield from _outside("minimum", limit["type"], name, least, (("request", requests), ("limit", limits)))
    for name, most in sorted((limit.get("max") or {}).items()):
        yield from _outside("maximum", limit["type"], name, most, (("limit", limits), ("request", requests)))
    for name, ratio in sorted((limit.get("maxLimitRequestRatio") or {}).items()):
        yield from _ratio_violations(limit["type"], name, ratio, requests.get(name), limits.get(name))


def _pvc_violations(limit: Object, requests: Object) -> Iterator[str]:
    for field, bound in (("min", "minimum"), ("max", "maximum")):
        for name, amount in sorted((limit.get(field) or {}).items()):
            yield from _outside(bound, limit["type"], name, amount, (("request", requests),))


def _outside(bound: str, kind: str, name: str, amount: str, said: tuple[tuple[str, Object], ...]) -> Iterator[str]:
    """Yields a message for each quantity that is outside a bound.

    `said` has pairs of "request" or "limit" and a resource list. The first list must contain the resource.
    """
    text = f"{bound} {name} usage per {kind} is {canonical_quantity(amount)}"
    first, amounts = said[0]
    if name not in amounts:
        yield f"{text}.  No {first} is specified"
        return
    for what, amounts in said:
        if name not in amounts:
            continue
        value, allowed = parse_quantity(amounts[name]), parse_quantity(amount)
        if value < allowed if bound == "minimum" else value > allowed:
            yield f"{text}, but {what} is {canonical_quantity(amounts[name])}"
            return


def _ratio_violations(kind: str, name: str, ratio: str, request: str | None, limit: str | None) -> Iterator[str]:
    text = f"{name} max limit to request ratio per {kind} is {canonical_quantity(ratio)}"
    if request is None or not parse_quantity(request):
        yield f"{text}, but no request is specified or request is 0"
    elif limit is None or not parse_quantity(limit):
        yield f"{text}, but no limit is specified or limit is 0"
    elif (found := parse_quantity(limit) / parse_quantity(request)) > parse_quantity(ratio):
        yield f"{text}, but provided ratio is {found:.6f}"


LIMIT_RANGER = Plugin(
    "LimitRanger",
    mutate=(
        PluginStep(_set_defaults, (CREATE,), ("pods",), if_any=RANGES),
        PluginStep(_set_defaults, (UPDATE,), ("pods/resize",), if_any=RANGES),
    ),
    validate=(
        PluginStep(_check_pod, (CREATE,), ("pods",), if_any=RANGES),
        PluginStep(_check_pod, (UPDATE,), ("pods/resize",), if_any=RANGES),
        PluginStep(_check_claim, (CREATE, UPDATE), ("persistentvolumeclaims",), if_any=RANGES),
    ),
)
