"""The order in which Helm creates the objects of a chart. This module is pure.

    what the cluster already has ─► pre-install hooks ─► the chart's other objects ─► post-install hooks ─► later hooks

The chart's objects are deleted before the last of the later phases, post-delete.

Helm creates the hooks of a phase one at a time, and waits until a Job or a pod has finished. Upstream: pkg/action/hooks.go
in Helm. The order among hooks was compared with Helm 4.2.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import PurePath

from apiserver.client import Object
from apiserver.manifest_check.files import HELM_HOOK, Finding, Manifest, read_annotation
from apiserver.objects.meta import find_field

PRE_INSTALL, POST_INSTALL = "pre-install", "post-install"
PRE_UPGRADE, PRE_ROLLBACK, POST_DELETE = "pre-upgrade", "pre-rollback", "post-delete"
LATER_PHASES = (PRE_UPGRADE, "post-upgrade", PRE_ROLLBACK, "post-rollback", "pre-delete", POST_DELETE)
"""The phases that `helm install` does not run."""
BEFORE_CREATION, AFTER_SUCCESS = "before-hook-creation", "hook-succeeded"
_AWAITED_KINDS = (("batch/v1", "Job"), ("v1", "Pod"))
_EARLY_KINDS = ("Namespace", "CustomResourceDefinition")
"""`helm install` creates the release's namespace and the CRDs in crds/ before any hook.

Those in templates/ are treated alike, because other tools install such a chart. They only cause a warning.
"""


def list_phases(manifest: Manifest) -> list[str]:
    """Returns the phases of a hook, other than its tests. Any other object has none."""
    known = (PRE_INSTALL, POST_INSTALL, *LATER_PHASES)
    return [phase for phase in read_annotation(manifest.object, HELM_HOOK) if phase in known]


def list_hooks(manifests: Sequence[Manifest], phase: str) -> list[Manifest]:
    """Returns the hooks of a phase, by weight and then by name. With the same name, a Job or a pod comes last."""
    hooks = [manifest for manifest in manifests if phase in list_phases(manifest)]
    return sorted(
        hooks,
        key=lambda hook: (_read_weight(hook.object), str(hook.object["metadata"].get("name") or ""), is_awaited(hook)),
    )


def _read_weight(obj: Object) -> int:
    try:
        (weight,) = read_annotation(obj, "helm.sh/hook-weight")
        return int(weight)
    except ValueError:  # Helm ignores a weight that is no number
        return 0


def is_awaited(hook: Manifest) -> bool:
    """Returns whether Helm waits until the hook has finished."""
    return (hook.object["apiVersion"], hook.object["kind"]) in _AWAITED_KINDS


def is_deleted(hook: Manifest, policy: str) -> bool:
    """Returns whether Helm deletes the hook's object at this point: BEFORE_CREATION or AFTER_SUCCESS."""
    policies = read_annotation(hook.object, "helm.sh/hook-delete-policy") or [BEFORE_CREATION]
    return policy in policies and hook.object["kind"] != "CustomResourceDefinition"


def check_name(hook: Manifest) -> list[Finding]:
    """Returns a finding for a hook that has only a generateName. Helm needs a name to delete a hook, and to apply it."""
    metadata = hook.object["metadata"]
    if metadata.get("name") or not metadata.get("generateName"):
        return []
    if is_deleted(hook, BEFORE_CREATION):
        message = (
            f"Helm needs metadata.name for a hook with the deletion policy {BEFORE_CREATION}, which is the default"
        )
        return [Finding("rejected", hook, message)]
    message = "Helm 4 needs metadata.name for a hook, because it uses server-side apply by default"
    return [Finding("warning", hook, message, is_mistake=False)]


def split_at_pre_install(manifests: Sequence[Manifest]) -> tuple[list[Manifest], list[Manifest]]:
    """Returns the objects that exist before the pre-install hooks, and those that are created after them. Neither has hooks.

    An object is part of a chart if it shares a file or a directory `templates` with a hook, as in the output of `helm template`.
    The other objects stand for what the cluster already has.
    """
    others = [manifest for manifest in manifests if not list_phases(manifest)]
    if not list_hooks(manifests, PRE_INSTALL):
        return [], others
    after = list_released(manifests)
    later = set(map(id, after))
    return [manifest for manifest in others if id(manifest) not in later], after


def list_released(manifests: Sequence[Manifest]) -> list[Manifest]:
    """Returns the ordinary objects of the charts that have hooks, except for namespaces and CRDs."""
    charts = {_find_chart(manifest.file) for manifest in manifests if list_phases(manifest)}
    return [
        manifest
        for manifest in manifests
        if not list_phases(manifest) and _find_chart(manifest.file) in charts
        if manifest.object["kind"] not in _EARLY_KINDS
    ]


def is_kept(manifest: Manifest) -> bool:
    """Returns whether `helm uninstall` leaves an ordinary object in the cluster."""
    return "keep" in read_annotation(manifest.object, "helm.sh/resource-policy")


def check_templates(manifests: Sequence[Manifest]) -> Iterator[Finding]:
    """Warns about objects that need a Namespace or a CRD from templates/ at a time when Helm does not have it."""
    namespaces, crds = {}, {}
    for manifest in manifests:
        obj = manifest.object
        if manifest.is_template and obj["kind"] == "Namespace" and not list_phases(manifest):
            namespaces[str(find_field(obj, "metadata.name"))] = manifest
        elif manifest.is_template and obj["kind"] == "CustomResourceDefinition":
            crds[str(find_field(obj, "spec.group")), str(find_field(obj, "spec.names.kind"))] = manifest

    for manifest in manifests:
        obj, phases = manifest.object, list_phases(manifest)
        namespace = namespaces.get(str(find_field(obj, "metadata.namespace")))
        if namespace and (PRE_INSTALL in phases or (POST_DELETE in phases and not is_kept(namespace))):
            when = "creates it after" if PRE_INSTALL in phases else "deletes it before"
            message = f"{namespace} is in templates/, so Helm {when} this hook; Argo CD or `kubectl apply` may succeed"
            yield Finding("warning", manifest, message, is_mistake=False)
        crd = crds.get((str(obj["apiVersion"]).rpartition("/")[0], str(obj["kind"])))
        # Helm looks up the kinds of all ordinary objects before it creates anything, and that of a hook when it is due.
        if crd and manifest.is_template and (not phases or (PRE_INSTALL in phases and not list_phases(crd))):
            message = (
                f"{crd} is in templates/ instead of crds/, so `helm install` fails unless the cluster has it already; "
                "Argo CD or a repeated `kubectl apply` succeeds"
            )
            yield Finding("warning", manifest, message, is_mistake=False)


def _find_chart(file: str) -> PurePath:
    """Returns the directory of the outermost chart that `helm template --output-dir` has written, or else the file."""
    parts = PurePath(file).parts
    if "templates" not in parts:
        return PurePath(file)
    end = len(parts) - 1 - parts[::-1].index("templates")
    while end > 2 and parts[end - 2] == "charts":  # a subchart
        end -= 2
    return PurePath(*parts[:end])
