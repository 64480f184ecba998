"""The ResourceClaim controller: creates claims from templates, and deallocates them when their pods finish.

    pod with a template ──► claim, named in the pod's status ──scheduler──► allocated and reserved for the pod
    pod done or gone    ──► no longer reserved ──► if it was the last user: not allocated ──► a claim made for it is deleted

Claims that users create stay, and may be allocated again, on another node. A pod that was bound without the scheduler gets its
claims reserved here, if they are allocated. Upstream: pkg/controller/resourceclaim.
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.client import Object, controller_of, is_deleting, is_finished, key_of
from apiserver.controllers.controller import Controller, ControllerContext, delete_object, find_object
from apiserver.controllers.ownership import controller_reference
from apiserver.controllers.pods import node_name_of
from apiserver.errors import StatusError, ignoring
from apiserver.objects.placement import (
    CLAIM_PROTECTION,
    POD_CLAIM_NAME,
    PodClaim,
    claim_names,
    is_owned_by_pod,
    is_reserved_for,
    pod_claims,
    reservation,
    uses_claims,
)

PODS = "pods"
CLAIMS = "resource.k8s.io/v1/resourceclaims"
TEMPLATES = "resource.k8s.io/v1/resourceclaimtemplates"

_POD = "pod:"
_CLAIM = "claim:"
_TEMPLATE = "template:"
_USES = "resource-claims"
_MAX_PREFIX = 57
"""Characters of a generated name, so that 5 random ones and a hyphen fit into a label."""


class ResourceClaimController(Controller):
    """Keys are "pod:NAMESPACE/NAME" and "claim:NAMESPACE/NAME"."""

    workers = 10

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._recorder = context.recorder("resource_claim")
        self._pods = context.informers.informer(PODS)
        self._claims = context.informers.informer(CLAIMS)
        self._templates = context.informers.informer(TEMPLATES)
        # Claims that were created here and that the informer does not show yet, by key.
        self._created: dict[str, Object] = {}
        self._pods.store.add_index(_USES, _uses)
        self._pods.add_handler(on_change=self._pod_seen, on_delete=self._release)
        self._claims.add_handler(on_change=self._claim_seen, on_delete=self._claim_gone)
        self._templates.add_handler(on_change=lambda template: self._enqueue_users(_TEMPLATE + key_of(template)))

    def _pod_seen(self, pod: Object) -> None:
        if not uses_claims(pod):
            return
        if _is_done(pod):
            self._release(pod)
        elif pod["spec"].get("resourceClaims") and not is_deleting(pod):
            self.queue.add(_POD + key_of(pod))

    def _release(self, pod: Object) -> None:
        for name in claim_names(pod):
            self.queue.add(f"{_CLAIM}{pod['metadata']['namespace']}/{name}")

    def _claim_seen(self, claim: Object) -> None:
        key = key_of(claim)
        self._created.pop(key, None)
        self.queue.add(_CLAIM + key)
        self._enqueue_users(_CLAIM + key)

    def _claim_gone(self, claim: Object) -> None:
        self._created.pop(key_of(claim), None)
        self._enqueue_users(_CLAIM + key_of(claim))

    def _enqueue_users(self, use: str) -> None:
        for pod in self._pods.store.by_index(_USES, use):
            self._pod_seen(pod)

    async def reconcile(self, key: str) -> None:
        if key.startswith(_POD):
            pod = self._pods.store.find(key.removeprefix(_POD))
            if pod is not None and not is_deleting(pod) and not is_finished(pod):
                await self._serve(pod)
        else:
            claim = self._claims.store.find(key.removeprefix(_CLAIM))
            if claim is not None:
                await self._clean(claim)

    # ---- pods that need claims

    async def _serve(self, pod: Object) -> None:
        """Creates the pod's claims, and reserves them if the pod was bound without the scheduler."""
        made: dict[str, str] = {}
        for wanted in pod_claims(pod):
            if not wanted.template_name or await self._exists(pod, wanted):
                continue
            try:
                made[wanted.name] = (self._find_made(pod, wanted) or await self._make(pod, wanted))["metadata"]["name"]
            except StatusError as error:
                text = f"PodResourceClaim {wanted.name}: {error}"
                self._recorder.event(pod, "Warning", "FailedResourceClaimCreation", text)
                raise
        if made:
            await self._note(pod, made)
        elif node_name_of(pod):
            await self._reserve(pod)

    async def _exists(self, pod: Object, wanted: PodClaim) -> bool:
        """Whether the claim in the pod's status is there and belongs to the pod. Otherwise another one is made."""
        if not wanted.claim_name:
            return False
        namespace = pod["metadata"]["namespace"]
        claim = self._claims.get(wanted.claim_name, namespace)
        if claim is None:  # the informer may be behind the one for pods
            claim = await find_object(self._client, CLAIMS, wanted.claim_name, namespace)
        if claim is None:
            self._created.pop(f"{namespace}/{wanted.claim_name}", None)
        return claim is not None and is_owned_by_pod(claim, pod)

    def _find_made(self, pod: Object, wanted: PodClaim) -> Object | None:
        """A claim that was made for the pod before its status could be written."""
        for claim in (*self._claims.owned_by(pod["metadata"]["uid"]), *self._created.values()):
            noted = (claim["metadata"].get("annotations") or {}).get(POD_CLAIM_NAME)
            if noted == wanted.name and is_owned_by_pod(claim, pod) and not is_deleting(claim):
                return claim
        return None

    async def _make(self, pod: Object, wanted: PodClaim) -> Object:
        template = self._templates.get(wanted.template_name, pod["metadata"]["namespace"])
        if template is None:
            missing = f'resourceclaimtemplate.resource.k8s.io "{wanted.template_name}" not found'
            raise StatusError(404, "NotFound", f'resource claim template "{wanted.template_name}": {missing}')
        try:
            claim = await self._client.create(CLAIMS, _build_claim(pod, wanted.name, template["spec"]))
        except StatusError as error:
            raise StatusError(error.code, error.reason, f"create ResourceClaim : {error}", error.details) from error
        if key_of(claim) not in self._claims.store:
            self._created[key_of(claim)] = claim
        return claim

    async def _note(self, pod: Object, made: dict[str, str]) -> None:
        """Writes the claims' names to the pod's status, which triggers another reconcile."""
        metadata = pod["metadata"]
        noted = (pod.get("status") or {}).get("resourceClaimStatuses") or ()
        names = {entry["name"]: entry["resourceClaimName"] for entry in noted if entry.get("resourceClaimName")} | made
        statuses = [{"name": name, "resourceClaimName": names[name]} for name in sorted(names)]
        applied = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": metadata["name"], "namespace": metadata["namespace"], "uid": metadata["uid"]},
            "status": {"resourceClaimStatuses": statuses},
        }
        with ignoring("NotFound"):
            await self._client.apply(
                PODS, applied, field_manager="ResourceClaimController", force=True, subresource="status"
            )

    async def _reserve(self, pod: Object) -> None:
        for used in pod_claims(pod):
            claim = self._claims.get(used.claim_name, pod["metadata"]["namespace"])
            if claim is None or (used.template_name and not is_owned_by_pod(claim, pod)):
                continue
            status = claim.get("status") or {}
            if status.get("allocation") and not is_reserved_for(claim, pod):
                reserved = [*(status.get("reservedFor") or ()), reservation(pod)]
                await self._update_status(CLAIMS, claim, {**status, "reservedFor": reserved})

    # ---- claims that are no longer needed

    async def _clean(self, claim: Object) -> None:
        status = claim.get("status") or {}
        reserved = status.get("reservedFor") or []
        users = [user for user in reserved if await self._is_user(user, claim["metadata"]["namespace"])]
        is_protected = CLAIM_PROTECTION in (claim["metadata"].get("finalizers") or ())
        if len(users) < len(reserved) or (is_protected and is_deleting(claim) and not users):
            await self._free(claim, users, is_protected)
        if not users and self._has_lost_its_pod(claim):
            await delete_object(self._client, CLAIMS, claim)

    async def _is_user(self, user: Object, namespace: str) -> bool:
        """Whether an entry of `status.reservedFor` is still valid. Those of other kinds than pods are kept."""
        if user.get("apiGroup") or user["resource"] != PODS:
            return True
        pod = self._pods.get(user["name"], namespace)
        if pod is None or pod["metadata"]["uid"] != user["uid"]:  # the scheduler may have seen a newer pod earlier
            pod = await find_object(self._client, PODS, user["name"], namespace)
        return pod is not None and pod["metadata"]["uid"] == user["uid"] and not _is_done(pod)

    async def _free(self, claim: Object, users: list[Object], is_protected: bool) -> None:
        """Removes users; with the last one, the allocation and the finalizer that protects it."""
        status = {**(claim.get("status") or {}), "reservedFor": users}
        if is_protected and not users:
            status.pop("allocation", None)
        with ignoring("NotFound"):
            if status != claim.get("status"):
                claim = await self._client.update_status(CLAIMS, {**claim, "status": status})
            if is_protected and not users:
                kept = [name for name in claim["metadata"].get("finalizers") or () if name != CLAIM_PROTECTION]
                await self._client.update(CLAIMS, {**claim, "metadata": {**claim["metadata"], "finalizers": kept}})

    def _has_lost_its_pod(self, claim: Object) -> bool:
        """Whether the claim's owning pod has finished or was replaced. The garbage collector handles missing pods."""
        owner = controller_of(claim)
        if owner is None or (owner["apiVersion"], owner["kind"]) != ("v1", "Pod") or is_deleting(claim):
            return False
        pod = self._pods.get(owner["name"], claim["metadata"]["namespace"])
        return pod is not None and (pod["metadata"]["uid"] != owner["uid"] or _is_done(pod))


def _is_done(pod: Object) -> bool:
    """Whether no container of the pod runs or will run."""
    return is_finished(pod) or (is_deleting(pod) and not node_name_of(pod))


def _uses(pod: Object) -> Iterable[str]:
    """Index of pods by their claims, and by the templates that they need."""
    if not uses_claims(pod):
        return ()
    namespace, claims = pod["metadata"]["namespace"], pod_claims(pod)
    made = [f"{_CLAIM}{namespace}/{claim.claim_name}" for claim in claims if claim.claim_name]
    return made + [f"{_TEMPLATE}{namespace}/{claim.template_name}" for claim in claims if claim.template_name]


def _build_claim(pod: Object, name: str, template: Object) -> Object:
    """Builds the claim that the pod calls `name`, from the spec of a ResourceClaimTemplate."""
    given, owner = template.get("metadata") or {}, controller_reference(pod)
    del owner["blockOwnerDeletion"]
    metadata = {
        "generateName": _prefix(pod["metadata"]["name"], name),
        "namespace": pod["metadata"]["namespace"],
        "ownerReferences": [owner],
        "annotations": {**(given.get("annotations") or {}), POD_CLAIM_NAME: name},
    }
    if given.get("labels"):
        metadata["labels"] = given["labels"]
    return {"metadata": metadata, "spec": template["spec"]}


def _prefix(pod_name: str, claim_name: str) -> str:
    """Returns the generateName prefix. Long names are truncated proportionally."""
    prefix = f"{pod_name}-{claim_name}-"
    if len(prefix) <= _MAX_PREFIX:
        return prefix
    cut = [name[: len(name) * _MAX_PREFIX // len(prefix)] for name in (pod_name, claim_name)]
    return "-".join(cut)
