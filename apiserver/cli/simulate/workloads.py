"""Expands workloads into the pods that their controllers would create, for `apiserver scheduler simulate`.

A workload gets only the pods that it lacks, so that a dump of a cluster with Deployments, ReplicaSets and pods counts
each pod once. A manifest that was not read from the cluster may have another template, so its pods replace the old ones.

The objects come from the user's files, so they have no types. A workload gets its type where `is_kind` checks it.
"""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy
from itertools import count
from typing import NamedTuple, cast

from apiserver.client import AnyObject, Object, Objects, controller_of, is_deleting
from apiserver.controllers.daemon_set import pods as daemon_pods
from apiserver.controllers.deployment.rollout import TEMPLATE_HASH
from apiserver.controllers.job import plan as job_plan
from apiserver.controllers.job import status as job_status
from apiserver.controllers.stateful_set import pods as stateful_pods
from apiserver.controllers.workload.pod_control import pod_from_template
from apiserver.controllers.workload.pods import is_active
from apiserver.diagnosis.kinds import (
    DAEMON_SET,
    JOB,
    POD,
    STATEFUL_SET,
    KubeObject,
    ReplicatedWorkload,
    is_kind,
    is_replicated,
)
from apiserver.errors import StatusError
from apiserver.features import using_client_features
from apiserver.objects import api, kinds
from apiserver.objects.semantics.ordinals import first_ordinal, ordinal_of, replicas_of
from kvcluster.cli.running import UsageError

API_VERSIONS = {
    "DaemonSet": "apps/v1",
    "StatefulSet": "apps/v1",
    "Deployment": "apps/v1",
    "ReplicaSet": "apps/v1",
    "ReplicationController": "v1",
    "Job": "batch/v1",
    "CronJob": "batch/v1",
}
"""The kinds that are expanded."""
MAX_PODS = 50_000
"""The maximum number of pods that all workloads together expand into. More are a usage error.

It is the largest number with which the scheduler has been measured.
"""
REVISION = "simulated"
"""A placeholder for the hash of the pod template in the labels of pods."""

Key = tuple[str, str, str]


class Expansion(NamedTuple):
    """The new pods and PVCs of one workload, a note about them for the user, and the pods that they replace."""

    pods: Objects
    note: str
    claims: tuple[Object, ...] = ()
    replaced: tuple[api.Pod, ...] = ()


def key_of(obj: AnyObject) -> Key:
    """Returns the kind, namespace and name."""
    return obj["kind"], obj["metadata"].get("namespace") or "default", obj["metadata"].get("name", "")


def describe(obj: Object) -> str:
    """Returns a name such as "deployment/web", followed by the namespace unless that is the default."""
    kind, namespace, name = key_of(obj)
    name = name or obj["metadata"].get("generateName", "")
    return f"{kind.lower()}/{name}" + ("" if namespace == "default" else f" in {namespace}")


def is_workload(obj: Object) -> bool:
    """Returns whether the object is expanded. A custom resource is not, even if its kind is Job."""
    return obj["kind"] in API_VERSIONS and "." not in str(obj.get("apiVersion", "")).rpartition("/")[0]


def expand_workloads(workloads: Objects, pods: Objects, nodes: Objects) -> list[Expansion]:
    """Returns the expansion of each workload, with DaemonSets first. `pods` exist already. Raises UsageError."""
    expander = _Expander(workloads, pods, nodes)
    expansions = []
    for workload in sorted(workloads, key=lambda workload: workload["kind"] != "DaemonSet"):
        try:
            with using_client_features():
                expansions.append(expander.expand(workload))
        except StatusError as cause:
            raise UsageError(f"{describe(workload)} is not valid: {cause.message}") from cause
    _name_pods([pod for expansion in expansions for pod in expansion.pods], pods)
    return expansions


class _Expander:
    """Tracks the existing pods of each workload, and how many pods may still be created."""

    def __init__(self, workloads: Objects, pods: Objects, nodes: Objects) -> None:
        self._nodes = cast(list[api.Node], nodes)
        self._keys = {key_of(workload) for workload in workloads}
        self._remaining_pods = MAX_PODS
        self._owned: dict[Key, list[KubeObject]] = {}
        active: list[KubeObject] = [pod for pod in pods if is_kind(pod, pod["kind"], POD) and is_active(pod)]
        for obj in [*active, *workloads]:
            for owner in _owners(obj):
                self._owned.setdefault(owner, []).append(obj)

    def expand(self, given: Object) -> Expansion:
        workload, warnings = _decode(given)
        owned = self._owned.get(key_of(given), [])
        existing = [obj for obj in owned if is_kind(obj, obj["kind"], POD)]
        if reason := self._find_skip_reason(workload, owned):
            return Expansion([], "; ".join([f"{describe(given)}: no new pods, because {reason}", *warnings]))
        replaced = tuple(existing) if _is_rollout(given, existing) else ()
        existing = [] if replaced else existing
        pods = []
        for pod in _missing_pods(workload, existing, self._nodes):
            if not self._remaining_pods:
                raise UsageError(f"{describe(given)}: the workloads have more than {MAX_PODS:,} pods")
            self._remaining_pods -= 1
            pods.append(pod)
        note = f"{describe(given)}: {len(pods)} {'pod' if len(pods) == 1 else 'pods'}{_explain_count(workload, pods)}"
        if existing:
            note += f", besides {len(existing)} in the files"
        if replaced:
            note += f", instead of {len(replaced)} in the files"
        claims: list[api.PersistentVolumeClaim] = []
        if is_kind(workload, workload["kind"], STATEFUL_SET):
            for pod in pods:
                claims += stateful_pods.build_claims(workload, ordinal_of(pod))
        # The new objects join those from the files.
        return Expansion(cast(Objects, pods), "; ".join([note, *warnings]), tuple(cast(Objects, claims)), replaced)

    def _find_skip_reason(self, workload: Object, owned: list[KubeObject]) -> str:
        """Returns why the workload gets no pods regardless of its replicas, or ""."""
        kind = workload["kind"]
        if is_deleting(workload):
            return "it is being deleted"
        if workload["spec"].get("suspend"):
            return "it is suspended"
        if workload["spec"].get("paused") and not owned:
            return "it is paused"
        if is_kind(workload, kind, JOB) and job_status.is_finished(workload):
            return "it finished"
        if kind == "CronJob" and not all(map(_is_finished_job, owned)):
            return "its running Job is in the files"
        if kind == "ReplicaSet" and self._keys.intersection(_owners(workload)):
            return "its Deployment is in the files"
        return ""


def _is_finished_job(obj: KubeObject) -> bool:
    return is_kind(obj, obj["kind"], JOB) and job_status.is_finished(obj)


def _is_rollout(workload: Object, existing: list[api.Pod]) -> bool:
    """Returns whether the workload is a manifest that would update pods which were read from a cluster."""
    is_manifest = not workload["metadata"].get("uid")
    are_live = any(pod["metadata"].get("creationTimestamp") for pod in existing)
    return is_manifest and are_live and workload["kind"] in ("Deployment", "StatefulSet", "DaemonSet")


def _owners(obj: KubeObject) -> Iterator[Key]:
    """Yields the object's controller. For a pod of a Deployment, it yields the Deployment too."""
    owner, namespace = controller_of(obj), key_of(obj)[1]
    if owner is None:
        return
    kind, name = owner.get("kind", ""), owner.get("name", "")
    yield kind, namespace, name
    template_hash = (obj["metadata"].get("labels") or {}).get(TEMPLATE_HASH)
    if kind == "ReplicaSet" and template_hash:
        yield "Deployment", namespace, name.removesuffix(f"-{template_hash}")


def _decode(given: Object) -> tuple[Object, list[str]]:
    """Returns a copy with the API server's defaults, and warnings about unknown fields. Raises UsageError, StatusError."""
    kind, api_version = given["kind"], API_VERSIONS[given["kind"]]
    if given.get("apiVersion", api_version) != api_version:
        raise UsageError(f"{describe(given)} has the apiVersion {given['apiVersion']}; use {api_version}")
    group, _, version = api_version.rpartition("/")
    resource = kinds.catalog.find_kind(group, version, kind)
    assert resource is not None
    workload = deepcopy({**given, "apiVersion": api_version})
    warnings = kinds.decode_object(workload, resource.schema, version, kind)
    metadata = workload["metadata"]
    if not metadata.setdefault("name", metadata.get("generateName", "").rstrip("-")):
        raise UsageError(f"a {kind} has no name")
    metadata["namespace"] = metadata.get("namespace") or "default"
    metadata.setdefault("uid", f"{kind}-{metadata['namespace']}-{metadata['name']}")
    resource.defaults(workload)
    spec = workload["spec"]["jobTemplate"]["spec"] if kind == "CronJob" else workload["spec"]
    if not ((spec.get("template") or {}).get("spec") or {}).get("containers"):
        raise UsageError(f"{describe(given)} is not valid: its pod template has no containers")
    for field in ("replicas", "parallelism", "completions"):
        if spec.get(field, 0) < 0:
            raise UsageError(f"{describe(given)} is not valid: {field} is negative")
    return workload, warnings


def _missing_pods(workload: Object, existing: list[api.Pod], nodes: list[api.Node]) -> Iterator[api.Pod]:
    """Yields the pods that the controller would run at the same time, except for the existing ones."""
    kind, spec = workload["kind"], workload["spec"]
    if is_kind(workload, kind, DAEMON_SET):
        covered = set(map(daemon_pods.node_of, existing))
        for node in nodes:
            name = node["metadata"]["name"]
            if name not in covered and daemon_pods.node_eligibility(workload, node).run:
                yield daemon_pods.build_pod(workload, name, REVISION)
    elif is_kind(workload, kind, STATEFUL_SET):
        first, taken = first_ordinal(workload), {key_of(pod)[2] for pod in existing}
        for ordinal in range(first, first + replicas_of(workload)):
            pod = stateful_pods.build_pod(workload, spec["template"], ordinal, REVISION)
            if pod["metadata"]["name"] not in taken:
                yield pod
    elif kind in ("Job", "CronJob"):
        yield from _job_pods(workload, len(existing))
    elif is_replicated(workload, kind):
        for _ in range(spec["replicas"] - len(existing)):
            yield _replica(workload, existing)


def _replica(workload: ReplicatedWorkload, existing: list[api.Pod]) -> api.Pod:
    """Builds a replica. That of a Deployment belongs to a ReplicaSet, by which the scheduler spreads it."""
    pod = pod_from_template(workload["spec"]["template"], workload)
    if workload["kind"] == "Deployment":
        metadata = pod["metadata"]
        metadata["ownerReferences"][0]["kind"] = "ReplicaSet"
        metadata.setdefault("labels", {})[TEMPLATE_HASH] = REVISION
        if existing:
            sibling = existing[0]["metadata"]
            metadata["ownerReferences"] = sibling["ownerReferences"]
            metadata["labels"][TEMPLATE_HASH] = (sibling.get("labels") or {}).get(TEMPLATE_HASH, REVISION)
    return pod


def _job_pods(workload: Object, active: int) -> Iterator[api.Pod]:
    """Yields the pods that a Job, or one run of a CronJob, starts in addition to `active` ones."""
    manifest = deepcopy(workload)
    if workload["kind"] == "CronJob":
        manifest |= {"kind": "Job", "spec": manifest["spec"]["jobTemplate"]["spec"]}
    resource = kinds.catalog.find_kind("batch", "v1", "Job")
    assert resource is not None
    resource.defaults(manifest)
    resource.prepare_create(manifest)  # adds the label job-name, which affinity rules select
    job = cast(api.Job, manifest)
    succeeded = (workload.get("status") or {}).get("succeeded", 0)
    wanted = 0 if job_plan.is_suspended(job) else job_plan.wanted_pods(job, active, succeeded)
    for number in range(active, wanted):
        index = succeeded + number if job_plan.is_indexed(job) else None
        pod = job_plan.build_pod(job, job_plan.PlannedPod(index))
        pod["metadata"]["generateName"] = f"{job['metadata']['name']}-"
        yield pod


def _explain_count(workload: Object, pods: list[api.Pod]) -> str:
    """Returns what the number of pods means, for kinds without `replicas`."""
    if workload["kind"] == "DaemonSet":
        return " for the nodes that it selects and tolerates"
    if workload["kind"] == "CronJob":
        return " for one run"
    completions = workload["spec"].get("completions", 0)
    return f" at a time, for {completions} completions" if completions > len(pods) else ""


def _name_pods(new: Objects, existing: Objects) -> None:
    """Numbers the pods that have only a generateName: web-0, web-1 and so on. Names that are taken are skipped."""
    taken = {key_of(pod) for pod in [*existing, *new]}
    numbers: dict[tuple[str, str], Iterator[int]] = {}
    for pod in new:
        metadata = pod["metadata"]
        namespace, prefix = metadata["namespace"], metadata["generateName"]
        while "name" not in metadata:
            name = f"{prefix}{next(numbers.setdefault((namespace, prefix), count()))}"
            if ("Pod", namespace, name) not in taken:
                metadata["name"] = name
