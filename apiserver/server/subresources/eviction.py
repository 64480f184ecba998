"""The Eviction API (POST pods/NAME/eviction): deletes a pod if its PodDisruptionBudget (PDB) allows it.

    finished, pending or being deleted     deleted, regardless of PDBs
    no PDB                                 deleted
    more than one PDB                      500
    not ready                              deleted, if the PDB has enough healthy pods or always allows it
    otherwise                              deleted, and the PDB's disruptionsAllowed is decremented; 429 if it is 0

An evicted pod gets the condition DisruptionTarget, which shows its owner why it was deleted. The PDB lists it in
disruptedPods until the disruption controller has seen the deletion.

Upstream: pkg/registry/core/pod/storage/eviction.go.
"""

from __future__ import annotations

from apiserver.errors import Cause, StatusError, bad_request, forbidden, invalid
from apiserver.features import is_enabled
from apiserver.objects.meta import (
    Object,
    find_condition,
    format_time,
    is_condition_true,
    label_selector_of,
    set_condition,
)
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.http import Handlers, Request, RequestTarget, Response, read_subresource_body, write_options
from apiserver.server.registry import (
    UNSAFE_OPTION,
    DeleteOptions,
    Registry,
    Write,
    WriteOptions,
    as_change,
    check_delete_options,
    check_preconditions,
    parse_delete_options,
)
from apiserver.server.subresources.shared import admit_creation, created_response, set_condition_true

MAX_DISRUPTED_PODS = 2000
"""Upstream's MaxDisruptedPodSize. With more unconfirmed evictions, further ones are forbidden."""
EVICTION_RETRIES = 20
"""The steps of upstream's EvictionsRetry. After them, the client gets the conflict."""
RETRY_AFTER_S = 10
"""Upstream's Retry-After for a PDB whose status is stale."""

_REJECTED = "Cannot evict pod as it would violate the pod's disruption budget."


async def post_eviction(registry: Registry, request: Request, target: RequestTarget) -> Response:
    options = write_options(request, "CreateOptions")
    old = ("v1beta1",)  # kubectl before 1.22
    eviction = await read_subresource_body(
        request, "policy.v1.Eviction", "policy", options.field_validation, other_versions=old
    )

    async def check(mutated: Object) -> None:
        if mutated["metadata"].get("name") != target.name:
            raise bad_request("name in URL does not match name in Eviction object")
        _propagate_dry_run(mutated, options.write)
        if (mutated.get("deleteOptions") or {}).get(UNSAFE_OPTION):
            why = "can not be set for pod eviction, try after removing the option"
            raise invalid(
                "policy", "Eviction", target.name, [invalid_value(f"deleteOptions.{UNSAFE_OPTION}", True, why)]
            )

    await admit_creation(registry, target, eviction, options.write, check)
    await _evict(registry, target, eviction, options.write)
    return created_response(request)


async def _evict(registry: Registry, target: RequestTarget, eviction: Object, write: WriteOptions) -> None:
    """Evicts a pod. Raises NotFound, Conflict, TooManyRequests, Forbidden or Invalid."""
    sent = eviction.get("deleteOptions") or {}
    options = parse_delete_options(sent)._replace(is_admitted=False, warn=write.warn)
    options = options._replace(dry_run=options.dry_run or write.dry_run)
    for _ in range(EVICTION_RETRIES):
        stored = await registry.get(target.resource, target.namespace, target.name)
        pod = stored.obj
        if not _ignores_pdbs(pod):
            break
        guarded = options
        if (pod.get("status") or {}).get("phase") == "Pending" and not pod["metadata"].get("deletionTimestamp"):
            guarded = _with_version_precondition(options, pod)
        try:
            await _delete(registry, target, sent, guarded)
            return
        except StatusError as error:
            if error.reason != "Conflict" or options.resource_version is not None:
                raise
            last = error
    else:
        raise last
    pdb = await _find_pdb(registry, pod)
    if pdb is None:
        await _delete(registry, target, sent, options)
        return
    if _may_evict_unhealthy(pod, pdb):
        try:
            await _delete(registry, target, sent, _with_version_precondition(options, pod))
            return
        except StatusError as error:
            if error.reason == "Conflict" and options.resource_version is None:
                raise _pdb_not_synced_error(pdb["metadata"]["name"]) from None
            raise
    await _count_disruption(registry, target, pdb["metadata"]["name"], dry_run=options.dry_run)
    await _delete(registry, target, sent, options)


def _propagate_dry_run(eviction: Object, write: WriteOptions) -> None:
    """Copies the request's dryRun to the Eviction's deleteOptions. Raises a 500 if they differ, as upstream."""
    sent = eviction.get("deleteOptions")
    if sent is None or not write.dry_run:
        return
    if sent.get("dryRun") and sent["dryRun"] != ["All"]:
        values = " ".join(sent["dryRun"])
        raise StatusError(500, "", f"Non-matching dry-run options in request and content: [All] and [{values}]")
    sent["dryRun"] = ["All"]


def _ignores_pdbs(pod: Object) -> bool:
    phase = (pod.get("status") or {}).get("phase")
    return phase in ("Succeeded", "Failed", "Pending") or bool(pod["metadata"].get("deletionTimestamp"))


def _with_version_precondition(options: DeleteOptions, pod: Object) -> DeleteOptions:
    if options.resource_version is not None:
        return options
    return options._replace(resource_version=pod["metadata"]["resourceVersion"])


async def _delete(registry: Registry, target: RequestTarget, sent: Object, options: DeleteOptions) -> None:
    """Adds the condition and deletes the pod. As in Kubernetes, the options that were `sent` are validated in between."""
    if not options.dry_run:
        now = format_time(registry.clock.now_s())

        def add_disruption_condition(pod: Object) -> None:
            # Only this step ignores empty preconditions.
            given = options._replace(uid=options.uid or None, resource_version=options.resource_version or None)
            check_preconditions(target.resource, pod, given)
            fields = {"reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting"}
            set_condition_true(pod, "DisruptionTarget", now, **fields)

        write = WriteOptions(is_admitted=False, warn=options.warn)
        stored = await registry.update(
            Write(
                target.resource,
                target.namespace,
                target.name,
                as_change(add_disruption_condition),
                "status",
                write,
                is_internal=True,
            )
        )
        if options.resource_version is not None:
            options = options._replace(resource_version=stored.obj["metadata"]["resourceVersion"])
    check_delete_options(sent)
    await registry.delete(target.resource, target.namespace, target.name, options)


# PodDisruptionBudgets -------------------------------------------------------------------------------------------------


async def _find_pdb(registry: Registry, pod: Object) -> Object | None:
    labels = pod["metadata"].get("labels") or {}
    pdbs = registry.catalog.builtin("policy", "v1", "poddisruptionbudgets")
    page = await registry.list(pdbs, pod["metadata"]["namespace"])
    selecting = [stored.obj for stored in page.items if _selects(stored.obj, labels)]
    if len(selecting) > 1:
        message = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support."
        raise StatusError(500, "", message)
    return selecting[0] if selecting else None


def _selects(pdb: Object, labels: Object) -> bool:
    selector = (pdb.get("spec") or {}).get("selector")
    try:
        return selector is not None and label_selector_of(selector).matches(labels)
    except StatusError, ValueError:
        return False  # a selector that cannot be read selects nothing


def _may_evict_unhealthy(pod: Object, pdb: Object) -> bool:
    """Returns whether the pod may be evicted without being counted, because it is not ready."""
    if is_condition_true(pod, "Ready"):
        return False
    if (pdb.get("spec") or {}).get("unhealthyPodEvictionPolicy") == "AlwaysAllow":
        return True
    status = pdb.get("status") or {}
    desired = status.get("desiredHealthy", 0)
    return bool(desired > 0 and status.get("currentHealthy", 0) >= desired)


async def _count_disruption(registry: Registry, target: RequestTarget, pdb_name: str, *, dry_run: bool) -> None:
    """Counts one disruption against the PDB. Raises TooManyRequests, Forbidden."""
    pdbs = registry.catalog.builtin("policy", "v1", "poddisruptionbudgets")
    now = format_time(registry.clock.now_s())

    def count(pdb: Object) -> None:
        _check_pdb(pdb)
        status = pdb["status"]
        status["disruptionsAllowed"] -= 1
        if not status["disruptionsAllowed"]:
            _set_disruption_not_allowed(pdb, now)
        status["disruptedPods"] = {**(status.get("disruptedPods") or {}), target.name: now}

    # Kubernetes sends this update as its own request, which passes admission. It sends none for a dry run.
    options = WriteOptions(dry_run=dry_run, is_admitted=not dry_run)
    await registry.update(Write(pdbs, target.namespace, pdb_name, as_change(count), "status", options))


def _check_pdb(pdb: Object) -> None:
    metadata, status = pdb["metadata"], pdb.setdefault("status", {})
    name = metadata["name"]
    if status.get("observedGeneration", 0) < metadata.get("generation", 0):
        raise _pdb_not_synced_error(name)
    allowed = status.get("disruptionsAllowed", 0)
    if allowed < 0:
        why = "pdb disruptions allowed is negative"
        raise _broken_pdb_error(name, why, why)
    if len(status.get("disruptedPods") or ()) > MAX_DISRUPTED_PODS:
        why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller"
        raise _broken_pdb_error(name, why, "too many pending evictions not confirmed by PDB controller")
    if not allowed:
        raise _too_many_requests(_denial_message(pdb), 0)


def _denial_message(pdb: Object) -> str:
    """Returns the message for a PDB that allows no disruption."""
    name, status = pdb["metadata"]["name"], pdb["status"]
    desired, healthy = status.get("desiredHealthy", 0), status.get("currentHealthy", 0)
    rejected = f"The disruption budget {name} does not allow evicting pods currently"
    condition = find_condition(pdb, "DisruptionAllowed") or {}
    if condition.get("status") != "False":
        condition = {}
    reason, message = condition.get("reason", ""), condition.get("message", "")
    if message and reason == "SyncFailed":
        return f"{rejected} because it failed sync: {message}"
    if healthy <= desired:
        return f"The disruption budget {name} needs {desired} healthy pods and has {healthy} currently"
    return f"{rejected} ({reason}): {message}" if message else rejected


def _too_many_requests(cause: str, retry_after_s: int) -> StatusError:
    details: Object = {"causes": [{"reason": "DisruptionBudget", "message": cause}]}
    if retry_after_s:
        details["retryAfterSeconds"] = retry_after_s
    return StatusError(429, "TooManyRequests", _REJECTED, details)


def _broken_pdb_error(name: str, why: str, detail: str) -> StatusError:
    message = f"The disruption budget {name} does not allow evicting pods currently: {detail}"
    causes = [Cause("DisruptionBudget", message, "")] if is_enabled("BrokenBudgetHasCause") else None
    return forbidden("policy", "poddisruptionbudget", name, why, causes)


def _pdb_not_synced_error(name: str) -> StatusError:
    return _too_many_requests(f"The disruption budget {name} is still being processed by the server.", RETRY_AFTER_S)


def _set_disruption_not_allowed(pdb: Object, now: str) -> None:
    status = pdb["status"]
    condition = {"type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": ""}
    set_condition(status, {**condition, "observedGeneration": status.get("observedGeneration", 0)}, now)


HANDLERS: Handlers = {"eviction": {"create": post_eviction}}
