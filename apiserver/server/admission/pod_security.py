"""PodSecurity admission plugin: enforces the Pod Security Standards that a namespace's labels select.

    pod-security.kubernetes.io/enforce     denies pods that violate this standard
    pod-security.kubernetes.io/warn        warns about pods and pod templates that violate it; by default the same as `enforce`
    pod-security.kubernetes.io/audit       adds violations by pods and pod templates to the audit log
    …-version                              the version of the standard: "latest" or "v1.30"

Upstream: pod-security-admission/admission.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from apiserver.errors import Cause, invalid
from apiserver.features import current_features
from apiserver.objects import api
from apiserver.objects.meta import find_field
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.admission.chain import CREATE, PODS, UPDATE, Attributes, Plugin, PluginStep, reject
from apiserver.server.admission.pod_standards import (
    LATEST,
    LEVELS,
    PRIVILEGED,
    RESTRICTED,
    Pod,
    containers_of,
    violations,
)

LABEL = "pod-security.kubernetes.io/"
_VERSION = re.compile(r"v1\.(0|[1-9][0-9]*)")
_TEMPLATES = {
    "podtemplates": "template",
    "replicationcontrollers": "spec.template",
    **{f"{plural}.apps": "spec.template" for plural in ("replicasets", "deployments", "statefulsets", "daemonsets")},
    "jobs.batch": "spec.template",
    "cronjobs.batch": "spec.jobTemplate.spec.template",
}


class Standard(NamedTuple):
    level: str = PRIVILEGED
    version: str = "latest"

    def __str__(self) -> str:
        return f"{self.level}:{self.version}"

    def format_violations(self, pod: api.PodTemplateSpec) -> str:
        """Formats the violations of a pod or pod template, such as `host namespaces (hostPID=true)`; "" if none."""
        if self.level == PRIVILEGED:
            return ""
        return ", ".join(f"{reason} ({detail})" for reason, detail in violations(self.level, self._with_version(pod)))

    def reasons(self, pod: api.PodTemplateSpec) -> str:
        return ", ".join(violation.reason for violation in violations(self.level, self._with_version(pod)))

    def _with_version(self, pod: api.PodTemplateSpec) -> Pod:
        """Returns the pod with the version of the standards, which is at most the version of the cluster."""
        version = LATEST if self.version == "latest" else int(self.version.removeprefix("v1."))
        return Pod(pod.get("metadata") or {}, pod.get("spec") or {}, min(version, current_features().minor))


def _standard(namespace: api.Namespace, mode: str) -> Standard:
    """Returns the standard that the namespace's labels select for a mode.

    An unknown level counts as "restricted" for "enforce", and as "privileged" otherwise.
    """
    labels = namespace["metadata"].get("labels") or {}
    level, version = labels.get(LABEL + mode, PRIVILEGED), labels.get(f"{LABEL}{mode}-version", "latest")
    if level not in LEVELS:
        level = RESTRICTED if mode == "enforce" else PRIVILEGED
    return Standard(level, version if _VERSION.fullmatch(version) else "latest")


def _warn_standard(namespace: api.Namespace) -> Standard:
    labels = namespace["metadata"].get("labels") or {}
    warned, enforced = _standard(namespace, "warn"), _standard(namespace, "enforce")
    if f"{LABEL}warn" in labels or labels.get(f"{LABEL}enforce") not in LEVELS or enforced.level == PRIVILEGED:
        return warned
    return warned._replace(level=enforced.level) if f"{LABEL}warn-version" in labels else enforced


def _has_standard(namespace: api.Namespace) -> bool:
    return any(key.startswith(LABEL) for key in namespace["metadata"].get("labels") or ())


async def _check_pod(attributes: Attributes[api.Pod]) -> None:
    namespace = await attributes.find_namespace()
    if namespace is None or not _has_standard(namespace):
        return  # everything is allowed
    if attributes.old is not None and _images(attributes.old) == _images(attributes.obj):
        return
    enforced = _standard(namespace, "enforce")
    details = enforced.format_violations(attributes.obj)
    if details:
        raise reject(attributes, f'violates PodSecurity "{enforced}": {details}')
    _warn(attributes, namespace, attributes.obj)


def _images(pod: api.Pod) -> list[str]:
    """Returns the images of a pod. An update that does not change them is not checked again."""
    return [container.get("image", "") for container in containers_of(pod["spec"])]


async def _check_template(attributes: Attributes) -> None:
    namespace = await attributes.find_namespace()
    if namespace is None or not _has_standard(namespace):
        return  # everything is allowed
    template = find_field(attributes.obj, _TEMPLATES[attributes.resource.full_name])
    if template:
        _warn(attributes, namespace, template)


def _warn(attributes: Attributes, namespace: api.Namespace, pod: api.PodTemplateSpec) -> None:
    standard = _warn_standard(namespace)
    details = standard.format_violations(pod)
    if details:
        attributes.options.warn(f'would violate PodSecurity "{standard}": {details}')
    audited = _standard(namespace, "audit")
    if attributes.options.annotations is not None and (details := audited.format_violations(pod)):
        attributes.options.annotations[f"{LABEL}audit-violations"] = f'would violate PodSecurity "{audited}": {details}'


# Namespaces -----------------------------------------------------------------------------------------------------------


async def _check_namespace(attributes: Attributes[api.Namespace]) -> None:
    namespace, old = attributes.obj, attributes.old
    causes = _label_causes(namespace)
    if causes and (old is None or causes != _label_causes(old)):
        raise invalid("", "Namespace", attributes.name, causes)
    new = _standard(namespace, "enforce")
    if old is None or new == (before := _standard(old, "enforce")):
        return
    if new.version == before.version and LEVELS.index(new.level) <= LEVELS.index(before.level):
        return
    pods_by_reasons: dict[str, list[str]] = {}
    for pod in await attributes.objects.list_cached(PODS, attributes.name):
        pods_by_reasons.setdefault(new.reasons(pod), []).append(pod["metadata"]["name"])
    pods_by_reasons.pop("", None)
    if pods_by_reasons:
        attributes.options.warn(
            f'existing pods in namespace "{attributes.name}" violate the new PodSecurity enforce level "{new}"'
        )
    for warning in sorted(
        f"{min(names)}{_other_pods_suffix(len(names) - 1)}: {reasons}" for reasons, names in pods_by_reasons.items()
    ):
        attributes.options.warn(warning)


def _other_pods_suffix(count: int) -> str:
    return f" (and {count} other pod{'s' if count > 1 else ''})" if count else ""


def _label_causes(namespace: api.Namespace) -> list[Cause]:
    causes = []
    labels = namespace["metadata"].get("labels") or {}
    for mode in ("enforce", "audit", "warn"):
        level, version = labels.get(LABEL + mode), labels.get(f"{LABEL}{mode}-version")
        if level is not None and level not in LEVELS:
            causes.append(
                invalid_value(f"metadata.labels[{LABEL}{mode}]", level, f"must be one of {', '.join(LEVELS)}")
            )
        if version is not None and version != "latest" and not _VERSION.fullmatch(version):
            path = f"metadata.labels[{LABEL}{mode}-version]"
            causes.append(invalid_value(path, version, 'must be "latest" or "v1.x"'))
    return causes


POD_SECURITY = Plugin(
    "PodSecurity",
    validate=(
        PluginStep(_check_pod, (CREATE,), ("pods",)),
        PluginStep(_check_pod, (UPDATE,), ("pods", "pods/ephemeralcontainers")),
        PluginStep(_check_template, (CREATE, UPDATE), tuple(_TEMPLATES)),
        PluginStep(_check_namespace, (CREATE, UPDATE), ("namespaces",)),
    ),
)
