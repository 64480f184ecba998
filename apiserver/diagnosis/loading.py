"""Reads the objects that a diagnosis needs from an API server, and diagnoses them.

The kinds of RESOURCES have their own rules. Every other kind comes from discovery. Of built-in kinds without a status
or references, such as Secrets, only the metadata is read: they may own objects, or wait for a finalizer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from apiserver.client import Client, Object, ServedResource, discover, is_deleting, is_finished, resource_name
from apiserver.diagnosis.checks import CHECKED_KINDS
from apiserver.diagnosis.crash_logs import add_log_lines
from apiserver.diagnosis.denied_connections import add_denials
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.diagnosis.known_objects import RESOURCES, KnownObjects, has_readiness, has_rules
from apiserver.diagnosis.progress import ReadinessExplainer
from apiserver.diagnosis.targets import load_targets
from apiserver.diagnosis.verdicts import Diagnosis, Problem
from apiserver.errors import ORDINARY_ERRORS, ServerUnreachableError, StatusError, ignoring
from apiserver.features import DEFAULT_VERSION, nearest_version
from apiserver.objects import api
from apiserver.scheduler import Simulation
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.support.timing.timeouts import response_timeout

DEVICE_OBJECTS = ("resourceslices", "deviceclasses", "devicetaintrules", "resourceclaims")
POD_SCOPED_KINDS = ("PodCertificateRequest", "ResourceClaim")
"""Kinds that the role `view` may not list. Nothing is missed, because their problems show in the status of pods."""
MAX_CONCURRENT_LISTS = 8
"""The other lists wait. A cluster may have hundreds of kinds; all at once could exhaust its in-flight limit of 400."""
LIST_TIMEOUT_S = 10.0
"""The timeout for listing a kind outside RESOURCES.

Its conversion webhook or aggregated API server may hang. It is a sixth of the server's own timeout; after it, the kind
is reported as unlisted.
"""


class OtherObjects(NamedTuple):
    """The objects of the kinds that are not in RESOURCES, and what could not be listed.

    `unlisted` has the resources that a diagnosis misses. `skipped` has all such kinds, also those without a status.
    """

    objects: Sequence[Object] = ()
    unlisted: Sequence[str] = ()
    skipped: Sequence[str] = ()


async def diagnose(client: Client, namespace: str | None = None, uids: Collection[str] | None = None) -> Diagnosis:
    """Diagnoses the objects of a cluster or of one namespace. `uids` is as for `ReadinessExplainer.diagnose`."""
    others = await load_other_objects(client, namespace)
    explainer, unlisted = await _load_explainer(client, namespace, others.objects)
    problems = [await _add_scheduler_details(client, problem) for problem in explainer.diagnose(uids).problems]
    return Diagnosis(await add_denials(client, await add_log_lines(client, problems)), [*unlisted, *others.unlisted])


async def diagnose_object(client: Client, kind: str, obj: KubeObject) -> Diagnosis:
    """Diagnoses one object. It reads kinds outside RESOURCES only if they can change the result."""
    metadata, has_own_rules = obj["metadata"], has_rules(kind, obj)
    if has_own_rules and kind == "Node":
        return Diagnosis(ReadinessExplainer({}).examine(kind, obj))
    namespace = metadata.get("namespace") or (metadata["name"] if kind == "Namespace" else None)
    others = OtherObjects() if has_own_rules and not is_deleting(obj) else await load_other_objects(client, namespace)
    explainer, _ = await _load_explainer(client, namespace, others.objects, (kind, obj))
    problems = [await _add_scheduler_details(client, problem) for problem in explainer.examine(kind, obj)]
    return Diagnosis(await add_denials(client, await add_log_lines(client, problems)))


async def load_other_objects(client: Client, namespace: str | None) -> OtherObjects:
    """Lists the kinds that are not in RESOURCES: all of them, or those in one namespace and the Namespace itself."""
    discovery = await discover(client)
    objects: list[Object] = []
    unlisted = [failure.partition(": ")[0] for failure in discovery.failed]
    skipped = set(unlisted)
    slots = asyncio.Semaphore(MAX_CONCURRENT_LISTS)

    async def read(resource: ServedResource) -> None:
        type_meta = {"apiVersion": resource.api_version, "kind": resource.kind}
        has_status = has_readiness(resource.name.group, resource.kind)
        is_checked = has_status or resource.kind in CHECKED_KINDS
        try:
            async with slots, response_timeout(LIST_TIMEOUT_S):
                items, _ = await client.list_all(resource.name, namespace, metadata_only=not is_checked)
            objects.extend(item | type_meta for item in items)
        except (StatusError, TimeoutError) as error:
            is_gone = isinstance(error, StatusError) and error.code == 404
            if not is_gone:
                skipped.add(resource.kind)
            if has_status and not is_gone and resource.kind not in POD_SCOPED_KINDS:
                unlisted.append(f"{resource.name.plural}.{resource.name.group}".rstrip("."))

    await run_all(*map(read, _select_others(discovery.resources, namespace)), expected=ORDINARY_ERRORS)
    if namespace is not None:
        with ignoring("NotFound", "Forbidden"):
            objects.append(await client.get("namespaces", namespace))
    objects.sort(key=lambda obj: (obj["kind"], obj["metadata"].get("namespace", ""), obj["metadata"]["name"]))
    return OtherObjects(objects, sorted(unlisted), sorted(skipped))


def _select_others(resources: Iterable[ServedResource], namespace: str | None) -> list[ServedResource]:
    """Returns the stored resources that are not in RESOURCES. Computed ones, such as metrics, cannot be watched."""
    known = {(name.group, name.plural) for name in map(resource_name, RESOURCES.values())}
    known.add(("events.k8s.io", "events"))
    return [
        resource
        for resource in resources
        if {"list", "watch"} <= resource.verbs
        and (resource.name.group, resource.name.plural) not in known
        and (resource.namespaced or namespace is None)
    ]


async def _load_explainer(
    client: Client, namespace: str | None, others: Sequence[Object], examined: tuple[str, KubeObject] | None = None
) -> tuple[ReadinessExplainer, list[str]]:
    """Lists RESOURCES in a cluster, or in one namespace plus the nodes. Also returns those that are forbidden.

    `examined` is the only object whose references will be checked, with its kind; None means all objects.
    """
    forbidden = []

    async def read(kind: str, resource: str) -> Collection[Object] | None:
        scope = None if kind == "Node" else namespace
        try:
            return (await client.list_all(resource, scope))[0]
        except StatusError as error:
            if error.code not in (403, 404):
                raise
            name = resource_name(resource)
            if error.code == 403 and scope == namespace and has_readiness(name.group, kind):
                forbidden.append(name.plural)
            return None

    lists = await run_all(*(read(*item) for item in RESOURCES.items()), expected=ORDINARY_ERRORS)
    objects = {kind: items for kind, items in zip(RESOURCES, lists, strict=True) if items is not None}
    targets = await load_targets(client, namespace, [examined] if examined else KnownObjects(objects, others))
    return ReadinessExplainer(objects, others, targets), sorted(forbidden)


async def _add_scheduler_details(client: Client, problem: Problem) -> Problem:
    obstacle = problem.obstacle
    pod = next((pod for pod in obstacle.pods if pod is obstacle.source), None)
    explain_held_pod = getattr(client.transport, "explain_held_pod", None)  # only the clients of a fake cluster have it
    if pod is not None and explain_held_pod is not None and (hold := explain_held_pod(pod)):
        return problem._replace(obstacle=obstacle._replace(explanation=hold))
    devices = "" if pod is None else await _explain_devices(client, pod)
    if not devices or devices in obstacle.explanation:
        return problem
    return problem._replace(obstacle=obstacle._replace(explanation=f"{obstacle.explanation}; {devices}"))


async def _explain_devices(client: Client, pod: api.Pod) -> str:
    """Explains why an unscheduled pod's ResourceClaims are missing or cannot be allocated; "" for any other pod."""
    spec = pod.get("spec") or {}
    if "resourceClaims" not in spec or spec.get("nodeName") or is_deleting(pod) or is_finished(pod):
        return ""
    try:
        nodes, _ = await client.list_all("nodes")
        others: list[Object] = []
        for name in DEVICE_OBJECTS:
            with ignoring("NotFound"):  # older versions of Kubernetes lack DeviceTaintRules
                others += (await client.list_all(f"resource.k8s.io/v1/{name}"))[0]
    except StatusError, ServerUnreachableError:
        return ""
    version = None
    with suppress(StatusError, ServerUnreachableError):
        version = nearest_version(await client.raw("/version"))
    (placement,) = Simulation(nodes, [dict(pod)], others=others, version=version or DEFAULT_VERSION).run()
    message, *details = placement.why.split("\n")
    return "" if placement.node else "; ".join(details or [message])
