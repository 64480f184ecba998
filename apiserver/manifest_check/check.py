"""Validates manifests by applying them to a new cluster, for `apiserver try`.

    CRDs, namespaces ─► quotas, limits ─► policies ─► webhooks ─► volumes ─► the rest ─► WAIT_S of the cluster's time

A rejected object is retried after the others, because it may depend on one of them. Simulated nodes run the pods,
every PVC gets a PersistentVolume, every Ingress with a class gets an address, and every CronJob starts one Job. The
clock is virtual, so nothing waits in real time. The hooks of a Helm chart run before or after all that (helm_hooks.py).
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, Protocol

from apiserver.client import (
    Client,
    ManifestError,
    Object,
    Objects,
    controller_of,
    discover,
    is_finished,
    without_server_fields,
)
from apiserver.controllers import build_job
from apiserver.diagnosis.dangling import is_redundant
from apiserver.diagnosis.dependents import has_address, has_class
from apiserver.diagnosis.ineffective import suggest_label
from apiserver.diagnosis.known_objects import is_custom
from apiserver.diagnosis.loading import diagnose
from apiserver.diagnosis.verdicts import Obstacle, Problem, Severity, State, name_of
from apiserver.errors import StatusError
from apiserver.manifest_check import helm_hooks
from apiserver.manifest_check.deleted import find_deleted
from apiserver.manifest_check.dumps import excuse_omissions, restore_manifests
from apiserver.manifest_check.files import Finding, Manifest
from apiserver.manifest_check.needs import Needs
from apiserver.manifest_check.pod_limit import check_own_numbers, enforce_pod_limit
from apiserver.manifest_check.rights import Rights
from apiserver.objects import api
from apiserver.objects.meta import find_field, is_condition_true, walk_strings
from apiserver.objects.semantics.volumes import LOCAL_PROVISIONER, PROVISIONED_BY, storage_class_of
from kvcluster.support.concurrency.tasks import race
from kvcluster.virtual_time.virtual_clock import VirtualClock

WAIT_S = 600.0
"""How long objects get to become ready: the default of a Deployment's progressDeadlineSeconds."""
STEP_S = 30.0
"""How far the clock advances before volumes are provided again.

A PVC waits up to this long, and each step is one more list.
"""
APPLY_ORDER = (
    ("Namespace", "CustomResourceDefinition"),
    ("ResourceQuota", "LimitRange", "PriorityClass"),
    ("ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"),
    ("ValidatingAdmissionPolicyBinding", "MutatingAdmissionPolicyBinding"),
    ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"),
    ("StorageClass", "PersistentVolume"),
    ("PersistentVolumeClaim",),
)
"""The kinds that affect the admission or the placement of other objects, in the order in which they are applied."""
PRE_INSTALL_HINT = (
    "Helm runs this hook before the chart's other objects, and before hooks with a higher weight or a later name"
)
POST_DELETE_HINT = "Helm runs this hook after it has deleted the chart's other objects"
_HINTS = {helm_hooks.PRE_INSTALL: PRE_INSTALL_HINT, helm_hooks.POST_DELETE: POST_DELETE_HINT}
VOLUME_DRIVER = "volumes.kvcluster"
INGRESS_ADDRESS = "192.0.2.1"
CERT_MANAGER = "cert-manager.io/"
_FOR_SECRETS = re.compile("Secret|Certificate")
_MISSING = re.compile(r'(?P<kind>secret|configmap) "(?P<name>[^"]+)" not found')
"""Matches the kubelet's message about a missing object that a pod needs."""
_ATTACHED_ELSEWHERE = re.compile("Volume is already (?:used by|exclusively attached)")


class Commands(Protocol):
    """The methods of `ObjectCommands` that the check needs."""

    async def apply(self, manifests: Object) -> Objects: ...

    async def create(self, manifests: Object) -> Objects: ...

    async def delete(self, reference: str, *, namespace: str, wait: bool) -> None: ...

    async def list(self, resource: str) -> Objects: ...

    async def set_status(self, reference: str, status: Object, *, namespace: str) -> Object: ...


class Reports(Protocol):
    """What the check needs to know from the simulated nodes."""

    def list_awaited_services(self, pod: api.Pod) -> list[str]: ...


class Target(Protocol):
    """The cluster to which the manifests are applied: a `LocalBackend` with a manual clock."""

    @property
    def clock(self) -> VirtualClock: ...

    @property
    def objects(self) -> Commands: ...

    @property
    def reports(self) -> Reports: ...

    def client(self) -> Client: ...

    async def add_node(
        self,
        name: str,
        *,
        labels: Mapping[str, str] | None,
        capacity: Mapping[str, str] | None,
        taints: Sequence[Mapping[str, str]] | None,
    ) -> object: ...

    def commands_as(self, manager: str, on_warning: Callable[[str], None]) -> Commands: ...


async def check_manifests(
    cluster: Target, manifests: Sequence[Manifest], routed: Collection[str] = ()
) -> list[Finding]:
    """Applies the manifests to a cluster with a manual clock, and returns the findings.

    `routed` are the Services ("NAMESPACE/NAME") that the API server reaches at a given URL. They need not exist.
    Raises ManifestError if the manifests create too many pods.
    """
    nodes = len(await cluster.objects.list("nodes"))
    check_own_numbers([manifest.object for manifest in manifests], nodes)
    limit = enforce_pod_limit(cluster.client(), nodes)
    return await race(_check(cluster, manifests, routed), limit, expected=(ManifestError, StatusError))


async def _check(cluster: Target, manifests: Sequence[Manifest], routed: Collection[str]) -> list[Finding]:
    manifests, rights = restore_manifests(manifests), Rights()
    needs = Needs(cluster.client(), cluster.add_node)
    hooks = _Hooks(cluster, manifests, routed, rights, needs)
    applied, findings = await _install(cluster, manifests, hooks)
    findings += _find_replaced(applied)
    findings += helm_hooks.check_templates(manifests)
    manifests_of = {obj["metadata"]["uid"]: manifest for manifest, obj in applied}
    await _provide_addresses(cluster)
    # As in production, the other workloads get their share of a quota before the CronJobs.
    await _run(cluster, needs, WAIT_S / 2)
    jobs = await _start_jobs(cluster, manifests_of)
    await _run(cluster, needs, WAIT_S / 2)  # even if all objects are ready: a container may crash later
    diagnosis = await diagnose(
        cluster.client(), uids={*manifests_of, *(job["metadata"]["uid"] for job in jobs.started.values())}
    )
    findings += await _find_unexamined(cluster, manifests_of, diagnosis.unlisted)
    problems = defaultdict(list)
    for problem in await needs.leave_out(diagnosis.problems):
        if not _is_created_later(problem, manifests) and not _is_routed(problem, routed):
            problems[problem.object["metadata"]["uid"]].append(problem)
    for uid, job in jobs.started.items():
        problems[uid] = _add_failure(problems[uid], _find_job_failure(problems[job["metadata"]["uid"]]))
    for uid, rejection in jobs.rejected.items():
        problems[uid] = _add_failure(problems[uid], rejection)
    if jobs.started:
        await _repeat_alone(cluster, needs, problems)
    await rights.collect(cluster.client())
    for uid, manifest in manifests_of.items():
        if need := needs.describe(uid):
            findings.append(Finding("warning", manifest, need, is_mistake=False))
    findings += [
        _to_finding(manifest, problem, manifests, rights)
        for uid, manifest in manifests_of.items()
        for problem in problems[uid]
    ]
    await hooks.run_later_phases()  # last, because their objects could supply what the installation lacks
    of_hooks = [finding for finding in hooks.findings if finding not in findings]
    return excuse_omissions(of_hooks + findings, manifests)


async def _install(
    cluster: Target, manifests: Sequence[Manifest], hooks: _Hooks
) -> tuple[list[tuple[Manifest, Object]], list[Finding]]:
    """Works like `_apply`, but runs the hooks of an installation in their phases. Their own findings are in `hooks`."""
    before, after = helm_hooks.split_at_pre_install(manifests)
    applied, findings = await _apply(cluster, before) if before else ([], [])
    await hooks.run(helm_hooks.PRE_INSTALL, before)

    # A rejected object may depend on one of the chart's.
    rejected = [finding.manifest for finding in findings if finding.problem == "rejected"]
    findings = [finding for finding in findings if finding.manifest not in rejected]
    more_applied, more_findings = await _apply(cluster, [*rejected, *after])
    await hooks.run(helm_hooks.POST_INSTALL, [*before, *after])
    return [*applied, *hooks.list_lasting(), *more_applied], findings + more_findings


class _Hooks:
    """Runs the hooks of Helm charts. It diagnoses a hook at once if the hook has to finish, or will be deleted.

    Attributes:
        findings: Those of the phases that have run.
    """

    def __init__(
        self, cluster: Target, manifests: Sequence[Manifest], routed: Collection[str], rights: Rights, needs: Needs
    ) -> None:
        self._rights = rights
        self._needs = needs
        self.findings: list[Finding] = []
        self._cluster = cluster
        self._manifests = manifests
        self._routed = routed
        self._created: list[Manifest] = []
        self._stored: dict[str, tuple[Manifest, Object]] = {}  # the hooks whose objects exist, by their names

    def list_lasting(self) -> list[tuple[Manifest, Object]]:
        """Returns the hooks that stay in the cluster like any other object, and have not been diagnosed."""
        return [(hook, obj) for hook, obj in self._stored.values() if not helm_hooks.is_awaited(hook)]

    async def run_later_phases(self) -> None:
        """Runs the hooks of an upgrade, a rollback and the deletion of the installed charts."""
        released = helm_hooks.list_released(self._manifests)
        for phase in helm_hooks.LATER_PHASES:
            names = {hook.name for hook in helm_hooks.list_hooks(self._manifests, phase)}
            if not names:
                continue
            if phase == helm_hooks.POST_DELETE:
                await self._delete([manifest.object for manifest in released if not helm_hooks.is_kept(manifest)])
            await self.run(phase, self._manifests)
            if phase in (helm_hooks.PRE_UPGRADE, helm_hooks.PRE_ROLLBACK):
                # Helm now applies the chart, which brings back an object that was deleted as a hook of the same name.
                await _apply(self._cluster, [manifest for manifest in released if manifest.name in names])

    async def run(self, phase: str, present: Sequence[Manifest]) -> None:
        """Runs a phase. `present` are the other manifests that have been applied. Unlike Helm, it goes on after a failure."""
        is_installing = phase not in helm_hooks.LATER_PHASES
        has_succeeded = True
        names = []
        for hook in helm_hooks.list_hooks(self._manifests, phase):
            if helm_hooks.is_awaited(hook) and any(each.manifest is hook and each.is_mistake for each in self.findings):
                continue  # it has failed in an earlier phase
            self._created.append(hook)
            self._add(helm_hooks.check_name(hook))
            if hook.name in self._stored and helm_hooks.is_deleted(hook, helm_hooks.BEFORE_CREATION):
                await self._delete([self._stored.pop(hook.name)[1]])
            applied, findings = await _apply(self._cluster, [hook])
            self._add(findings)
            for _, obj in applied:
                self._stored[hook.name] = hook, obj
                names.append(hook.name)
                if helm_hooks.is_awaited(hook):
                    has_succeeded &= await self._wait(obj)
                    await self._diagnose(hook, obj, phase, present)

        # Helm deletes the hooks when the whole phase has succeeded, so a later object cannot use them.
        deleted = []
        for name, (hook, obj) in self._stored.items():
            if name not in names:
                continue
            if has_succeeded and helm_hooks.is_deleted(hook, helm_hooks.AFTER_SUCCESS):
                deleted.append(name)
            if (name in deleted or not is_installing) and not helm_hooks.is_awaited(hook):
                await self._diagnose(hook, obj, phase, present)
        if deleted:
            await self._delete([self._stored.pop(name)[1] for name in deleted])

    async def _wait(self, obj: Object) -> bool:
        """Waits for at most WAIT_S until a Job or a pod has finished. Returns whether it has succeeded."""
        for _ in range(int(WAIT_S / STEP_S)):
            await _run(self._cluster, self._needs, STEP_S)
            for current in await self._cluster.objects.list(f"{obj['kind'].lower()}s"):
                if current["metadata"]["uid"] != obj["metadata"]["uid"]:
                    continue
                if is_condition_true(current, "Complete") or current["status"].get("phase") == "Succeeded":
                    return True
                if is_condition_true(current, "Failed") or is_finished(current):
                    return False
        return False

    async def _diagnose(self, hook: Manifest, obj: Object, phase: str, present: Sequence[Manifest]) -> None:
        uid, creators = obj["metadata"]["uid"], [*present, *self._created]
        services = {}  # They may select the hook's pod, which is gone when they are diagnosed.
        if helm_hooks.is_awaited(hook):
            await self._rights.collect(self._cluster.client())
            by_name = {manifest.name: manifest for manifest in present}
            stored = await self._cluster.objects.list("services")
            services = {each["metadata"]["uid"]: by_name.get(name_of(each, "Service")) for each in stored}
        diagnosis = await diagnose(self._cluster.client(), uids={uid, *services})
        self._add(await _find_unexamined(self._cluster, {uid: hook}, diagnosis.unlisted))
        if need := self._needs.describe(uid):
            self._add([Finding("warning", hook, need, is_mistake=False)])
        missing = await self._find_awaited_service(uid) if helm_hooks.is_awaited(hook) else None
        if missing is not None:
            message = f"it waits for {missing.name}, which does not exist in the phase {phase}"
            self._add([_add_hint(Finding("not ready", hook, message), phase)])
        for problem in await self._needs.leave_out(diagnosis.problems):
            if problem.object["metadata"]["uid"] != uid:
                service = services[problem.object["metadata"]["uid"]]
                if service is not None and problem.obstacle.state is State.PARTLY_SERVED:
                    self._add([Finding("warning", service, problem.message, is_mistake=False)])
                continue
            if _is_created_later(problem, creators) or _is_routed(problem, self._routed):
                continue
            if problem.obstacle.is_progressing and not helm_hooks.is_awaited(hook):
                continue  # Helm does not wait for it
            if missing is None or problem.severity is Severity.WARNING:
                self._add([_add_hint(_to_finding(hook, problem, creators, self._rights), phase)])

    async def _find_awaited_service(self, uid: str) -> Manifest | None:
        """Returns a Service of the manifests that does not exist now, and that the pod or the Job with this UID waits for."""
        pods, _ = await self._cluster.client().list_all(api.PODS)
        awaited = {
            key
            for pod in pods
            if uid
            in (pod["metadata"]["uid"], *(owner["uid"] for owner in pod["metadata"].get("ownerReferences") or ()))
            for key in self._cluster.reports.list_awaited_services(pod)
        }
        awaited -= {*self._routed, *map(_key_of, await self._cluster.objects.list("services"))}
        services = (
            each for each in self._manifests if (each.object["apiVersion"], each.object["kind"]) == ("v1", "Service")
        )
        return next((service for service in services if _key_of(service.object) in awaited), None)

    async def _delete(self, objects: Sequence[Object]) -> None:
        for obj in objects:
            name, group = find_field(obj, "metadata.name"), str(obj["apiVersion"]).rpartition("/")[0]
            resource = f"{obj['kind']}.{group}".lower().rstrip(".")
            with suppress(StatusError, TimeoutError, ValueError):  # a policy may forbid it, or the object was rejected
                namespace = find_field(obj, "metadata.namespace") or "default"
                await self._cluster.objects.delete(f"{resource}/{name}", namespace=namespace, wait=False)
        await _run(self._cluster, self._needs, STEP_S)

    def _add(self, findings: Sequence[Finding]) -> None:
        """A hook of several phases can have the same finding in each."""
        self.findings += [finding for finding in findings if finding not in self.findings]


def _key_of(obj: Object) -> str:
    """Returns the "namespace/name" of an object, which may be invalid."""
    return f"{find_field(obj, 'metadata.namespace') or 'default'}/{find_field(obj, 'metadata.name')}"


def _add_hint(finding: Finding, phase: str) -> Finding:
    """Adds to the mistake of a hook why the chart's objects are missing in its phase."""
    if finding.is_mistake and phase in _HINTS:
        return finding._replace(message=f"{finding.message}; {_HINTS[phase]}")
    return finding


async def _run(cluster: Target, needs: Needs, seconds: float) -> None:
    for _ in range(int(seconds / STEP_S)):
        await _provide_volumes(cluster)
        await cluster.clock.advance(0, stall_timeout_s=math.inf)  # the scheduler tries the new pods
        await needs.provide()
        await cluster.clock.advance(STEP_S, stall_timeout_s=math.inf)


def _find_replaced(applied: Sequence[tuple[Manifest, Object]]) -> Iterator[Finding]:
    """Yields a finding for each manifest of an object that an earlier one has created: the earlier one is lost.

    The server's UID identifies the object, whichever API version and namespace the manifests name.
    """
    latest: dict[str, Manifest] = {}
    for manifest, obj in applied:
        if earlier := latest.get(obj["metadata"]["uid"]):
            is_equal = earlier.object == manifest.object
            message = f"it {'repeats' if is_equal else 'replaces'} the same object in {earlier.location}"
            yield Finding("warning" if is_equal else "duplicate", manifest, message, is_mistake=not is_equal)
        latest[obj["metadata"]["uid"]] = manifest


class _Jobs(NamedTuple):
    """The Job that each CronJob has started, or its rejection, by the UID of the CronJob."""

    started: dict[str, Object]
    rejected: dict[str, Problem]


async def _start_jobs(cluster: Target, uids: Collection[str]) -> _Jobs:
    """Starts a Job for each of these CronJobs that has none and is not suspended, so that quotas and policies see it."""
    owners = {(controller_of(job) or {}).get("uid") for job in await cluster.objects.list("jobs")}
    jobs = _Jobs({}, {})
    for cron_job in await cluster.objects.list("cronjobs"):
        uid = cron_job["metadata"]["uid"]
        if uid not in uids or uid in owners or cron_job["spec"].get("suspend"):
            continue
        try:
            [jobs.started[uid]] = await cluster.objects.create(_build_trial_job(cluster, cron_job))
        except (StatusError, TimeoutError) as error:
            jobs.rejected[uid] = Problem("CronJob", cron_job, Obstacle("it cannot create Jobs", str(error), cron_job))
    return jobs


async def _repeat_alone(cluster: Target, needs: Needs, problems: dict[str, list[Problem]]) -> None:
    """Starts one Job at a time for the CronJobs that have exceeded a quota, and replaces that problem by the result.

    CronJobs that run at different times need not fit into a quota together. All CronJobs are deleted first.
    """
    cron_jobs = await cluster.objects.list("cronjobs")
    competitors = list(cron_jobs)
    for cron_job in cron_jobs if len(cron_jobs) > 1 else ():
        uid = cron_job["metadata"]["uid"]
        others = [problem for problem in problems[uid] if "exceeded quota" not in problem.message]
        if len(others) == len(problems[uid]):
            continue
        job = _build_trial_job(cluster, cron_job)
        del job["metadata"]["ownerReferences"]
        with suppress(StatusError, TimeoutError):  # a policy may forbid these writes; the first result then stands
            while competitors:
                competitor = competitors.pop()
                reference = f"{competitor['kind'].lower()}/{competitor['metadata']['name']}"
                await cluster.objects.delete(reference, namespace=competitor["metadata"]["namespace"], wait=False)
            await _run(cluster, needs, STEP_S)  # their pods terminate, and release their quota
            competitors += await cluster.objects.create(job)
            await _run(cluster, needs, STEP_S)
            diagnosis = await diagnose(cluster.client(), uids={competitors[0]["metadata"]["uid"]})
            problems[uid] = _add_failure(others, _find_job_failure(diagnosis.problems))


def _build_trial_job(cluster: Target, cron_job: Object) -> Object:
    job = build_job(cron_job, f"{cron_job['metadata']['name']}-try", cluster.clock.now_s())
    # Otherwise the CronJob controller would delete a failed Job if its failedJobsHistoryLimit is 0.
    job["metadata"]["ownerReferences"][0]["controller"] = False
    return dict(job)


def _find_job_failure(problems: Sequence[Problem]) -> Problem | None:
    """Returns the problem of a Job as one of its CronJob. A Job that is running normally has none."""
    for problem in problems:
        if problem.severity is Severity.PROBLEM and not problem.obstacle.is_progressing:
            summary = f"job/{problem.object['metadata']['name']}: {problem.obstacle.summary}"
            return problem._replace(obstacle=problem.obstacle.inherited(summary))
    return None


def _add_failure(problems: list[Problem], failure: Problem | None) -> list[Problem]:
    """Adds a failure to the problems of a CronJob, unless a scheduled run has failed, too."""
    if failure is None or any(problem.severity is Severity.PROBLEM for problem in problems):
        return problems
    return [failure, *(warning for warning in problems if not is_redundant(warning.obstacle, failure.obstacle))]


async def _find_unexamined(
    cluster: Target, manifests_of: Mapping[str, Manifest], unlisted: Collection[str]
) -> list[Finding]:
    """Returns a finding for each object that the diagnosis has missed: a deleted one, or one of an unlisted kind."""
    resources = (await discover(cluster.client())).resources if unlisted else []
    names = {
        (resource.name.group, resource.kind): f"{resource.name.plural}.{resource.name.group}".rstrip(".")
        for resource in resources
    }
    findings = await find_deleted(cluster.client(), manifests_of)
    for manifest in manifests_of.values():
        group, kind = manifest.object["apiVersion"].rpartition("/")[0], manifest.object["kind"]
        if (name := names.get((group, kind), "")) in unlisted:
            findings.append(Finding("unknown", manifest, f"could not list {name}", is_mistake=False, is_unknown=True))
    return findings


def _is_routed(problem: Problem, routed: Collection[str]) -> bool:
    """Whether a warning is about the Service of a webhook or an APIService whose requests go to another address."""
    target = problem.obstacle.target
    if target is None or target.kind != "Service" or "namespace" in problem.object["metadata"]:
        return False
    return problem.severity is Severity.WARNING and f"{target.namespace}/{target.name}" in routed


def _find_missing_target(problem: Problem, *kinds: str) -> str:
    """Returns the name of a missing object of these kinds, in the namespace of the one that refers to it; or ""."""
    target = problem.obstacle.target
    if target is None or problem.obstacle.state is not State.MISSING_TARGET or target.kind not in kinds:
        return ""
    return target.name if target.namespace == problem.object["metadata"].get("namespace") else ""


def _may_write_endpoints(obj: Object) -> bool:
    """Whether `obj` is a role that lets an application create the endpoints of its Services, as Patroni does."""
    rules = obj.get("rules") if obj["kind"] in ("Role", "ClusterRole") else None
    return isinstance(rules, list) and any(
        {"endpoints", "endpointslices", "*"} & words and {"create", "*"} & words
        for words in (set(walk_strings(rule)) for rule in rules)
    )


def _is_created_later(problem: Problem, manifests: Sequence[Manifest]) -> bool:
    """Whether a warning is only about an object that a controller will create, such as a certificate or endpoints."""
    if problem.obstacle.state is State.NO_ENDPOINTS:
        name = problem.object["metadata"]["name"]
        return any(
            _may_write_endpoints(manifest.object) or _may_create(manifest.object, name, is_mountable=False)
            for manifest in manifests
        )
    name = _find_missing_target(problem, "Secret", "ConfigMap") if problem.severity is Severity.WARNING else ""
    return bool(name) and any(_may_create(manifest.object, name, is_mountable=True) for manifest in manifests)


def _to_finding(manifest: Manifest, problem: Problem, manifests: Sequence[Manifest], rights: Rights) -> Finding:
    if problem.severity is Severity.WARNING:
        return Finding("warning", manifest, problem.message, is_mistake=False)
    if problem.severity is Severity.UNKNOWN or _is_readiness_unknown(manifest, problem):
        return Finding("unknown", manifest, problem.message, is_mistake=False, is_unknown=True)
    return _unready_finding(manifest, problem, manifests, rights)


def _is_readiness_unknown(manifest: Manifest, problem: Problem) -> bool:
    """Whether an object is only unready because it needs more time, or a process that this cluster does not run."""
    has_default_status = is_custom(problem.object) and "status" not in manifest.object  # the default of its CRD
    needs_server = problem.kind == "APIService" and problem.reason == "FailedDiscoveryCheck"
    return problem.obstacle.is_progressing or has_default_status or needs_server


def _unready_finding(manifest: Manifest, problem: Problem, manifests: Sequence[Manifest], rights: Rights) -> Finding:
    """Returns the finding for an object that is not ready."""
    message, is_mountable = problem.message, False
    names: list[str] = []
    if service := _find_missing_target(problem, "Service"):
        names = [service]
    elif problem.obstacle.state is State.NO_POD:
        names = [*walk_strings(manifest.object["spec"]["selector"])]
    elif missing := _MISSING.search(message):
        names, is_mountable = [missing["name"]], True
    for creator in manifests:
        if any(_may_create(creator.object, name, is_mountable=is_mountable) for name in names):
            return Finding(
                "warning", manifest, f"{message}; {creator} may create it", is_mistake=False, is_unknown=True
            )
    if hope := _explain_hope(problem, manifests, rights):
        return Finding("warning", manifest, f"{message}; {hope}", is_mistake=False, is_unknown=True)
    return Finding("not ready", manifest, message)


def _explain_hope(problem: Problem, manifests: Sequence[Manifest], rights: Rights) -> str:
    """Returns why an object that is not ready here may be ready on another cluster, or ""."""
    namespace = problem.object["metadata"].get("namespace", "")
    if missing := _MISSING.search(problem.message):
        pod = rights.find_pod(["create"], f"{missing['kind']}s", namespace)
        return pod and f"{pod} has the right to create it"
    if problem.obstacle.state is State.NO_POD:
        selector = find_field(problem.object, "spec.selector")
        if suggest_label({"matchLabels": selector}, _list_pod_labels(manifests, namespace)):
            return ""
        if namespace == "kube-system":
            return "the pods in kube-system depend on the cluster"
        pod = rights.find_pod(["patch", "update"], "pods", namespace)
        return pod and f"{pod} has the right to set labels"
    if problem.kind in ("Job", "CronJob") and _ATTACHED_ELSEWHERE.search(problem.message):
        return "that depends on the node that the pod gets"
    return ""


def _list_pod_labels(manifests: Sequence[Manifest], namespace: str) -> list[dict[str, str]]:
    """Returns the labels of each pod and pod template among the manifests of a namespace, which may be invalid."""
    label_sets = (
        find_field(obj, "metadata.labels" if obj["kind"] == "Pod" else "spec.template.metadata.labels")
        for obj in (manifest.object for manifest in manifests)
        if (find_field(obj, "metadata.namespace") or "default") == namespace
    )
    return [{key: str(value) for key, value in labels.items()} for labels in label_sets if isinstance(labels, dict)]


def _may_create(obj: Object, name: str, *, is_mountable: bool) -> bool:
    """Whether `obj` may cause a controller to create an object called `name`.

    `is_mountable` means that the missing object is a Secret or ConfigMap. The result is true if `obj` is a custom
    resource whose name is a prefix of `name`, as with database operators. For Secrets and ConfigMaps, it is also true
    if:

    - `obj` is a secret or certificate custom resource that mentions the name;
    - `obj` has cert-manager annotations and lists the name under `tls`;
    - a container command in `obj` mentions the name.
    """
    group, metadata = obj["apiVersion"].rpartition("/")[0], obj.get("metadata") or {}
    annotations = metadata.get("annotations") or {}
    if "." in group and not group.endswith(".k8s.io"):
        is_own = f"{name}-".startswith(f"{metadata.get('name')}-")
        return is_own or (
            is_mountable and bool(_FOR_SECRETS.search(obj["kind"])) and name in walk_strings(obj.get("spec"))
        )
    if not is_mountable:
        return False
    if any(key.startswith(CERT_MANAGER) for key in annotations):
        return name in walk_strings((obj.get("spec") or {}).get("tls"))
    return any(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", word) for word in _commands(obj))


def _commands(value: Any) -> Iterator[str]:
    """Yields the strings of every `command` and `args` in a value."""
    if isinstance(value, dict):
        for field, member in value.items():
            yield from walk_strings(member) if field in ("command", "args") else _commands(member)
    elif isinstance(value, list):
        for member in value:
            yield from _commands(member)


async def _apply(cluster: Target, manifests: Sequence[Manifest]) -> tuple[list[tuple[Manifest, Object]], list[Finding]]:
    """Applies the manifests. Returns them with their stored objects, and the server's rejections and warnings."""
    warnings: list[str] = []
    commands = cluster.commands_as("kubectl", warnings.append)
    stored: dict[int, Object] = {}
    findings: dict[int, list[Finding]] = {}

    async def apply(number: int) -> None:
        manifest, rejections = manifests[number], []
        warnings.clear()
        try:
            [stored[number]] = await commands.apply(without_server_fields(manifest.object))
        except (StatusError, ManifestError, TimeoutError) as error:
            rejections.append(Finding("rejected", manifest, str(error)))
        if rejections and 'Invalid value: "null"' in rejections[0].message:
            with suppress(StatusError, TimeoutError):  # The creation of a custom resource drops such fields.
                [stored[number]] = await commands.create(without_server_fields(manifest.object))
                warnings.append(
                    f"server-side apply, as in Helm 4, rejects its fields that are null: {rejections.pop().message}"
                )
        findings[number] = [
            Finding("warning", manifest, message, is_mistake=False) for message in warnings
        ] + rejections

    ranks = {kind: rank for rank, kinds in enumerate(APPLY_ORDER) for kind in kinds}
    for rank in range(len(APPLY_ORDER) + 1):
        if rank == len(APPLY_ORDER):
            await _bind_claims_early(cluster)
        for number, manifest in enumerate(manifests):
            if ranks.get(manifest.object["kind"], len(APPLY_ORDER)) == rank:
                await apply(number)
        await cluster.clock.settle(timeout_s=math.inf)  # lets policies take effect and quota usage be computed
    for number in range(len(manifests)):
        if any(finding.problem == "rejected" for finding in findings[number]):
            await apply(number)
    applied = [(manifests[number], stored[number]) for number in sorted(stored)]
    return applied, [finding for number in range(len(manifests)) for finding in findings[number]]


async def _provide_addresses(cluster: Target) -> None:
    """Gives an address to each Ingress that has a class, as its ingress controller would."""
    for ingress in await cluster.objects.list("ingresses"):
        if has_class(ingress) and not has_address(ingress):
            name, namespace = ingress["metadata"]["name"], ingress["metadata"]["namespace"]
            status = {"loadBalancer": {"ingress": [{"ip": INGRESS_ADDRESS}]}}
            await cluster.objects.set_status(f"ingress/{name}", status, namespace=namespace)


async def _bind_claims_early(cluster: Target) -> None:
    """Binds PVCs before their pods exist, unless they may be meant for a PersistentVolume of the manifests.

    The first pods of an unbound PVC all go to one node. That would hide, until the first rollout, that they share a
    ReadWriteOnce volume.
    """
    await _provide_volumes(cluster, {*map(storage_class_of, await cluster.objects.list("persistentvolumes"))})
    await cluster.clock.settle(timeout_s=math.inf)


async def _provide_volumes(cluster: Target, excluded_classes: Collection[str] = ()) -> None:
    """Creates a PersistentVolume for each unbound PVC, as a dynamic provisioner would."""
    for claim in await cluster.objects.list("persistentvolumeclaims"):
        metadata, spec = claim["metadata"], claim["spec"]
        if spec.get("volumeName") or storage_class_of(claim) in excluded_classes:
            continue
        reference = {"namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]}
        volume = {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "accessModes": spec["accessModes"],
            "volumeMode": spec.get("volumeMode", "Filesystem"),
            "storageClassName": spec.get("storageClassName", ""),
            "claimRef": reference,
        }
        if attributes := spec.get("volumeAttributesClassName"):  # only CSI volumes have attributes
            csi = {"driver": VOLUME_DRIVER, "volumeHandle": metadata["uid"]}
            volume |= {"volumeAttributesClassName": attributes, "csi": csi}
        else:
            volume["hostPath"] = {"path": "/volumes"}
        provisioner = VOLUME_DRIVER if attributes else LOCAL_PROVISIONER
        identity = {"name": f"pvc-{metadata['uid']}", "annotations": {PROVISIONED_BY: provisioner}}
        await cluster.objects.apply(
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": identity, "spec": volume}
        )
