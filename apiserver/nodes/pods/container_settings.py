"""The security context and the limits that apply to a container, with the defaults from its pod. Pure functions.

Upstream: pkg/securitycontext and pkg/kubelet/kuberuntime.
"""

from __future__ import annotations

from typing import Literal, cast

from apiserver.nodes.pods.pod_size import pod_level_of
from apiserver.nodes.runtime import Limits, Security, SecurityProfile
from apiserver.objects import api
from apiserver.objects.meta import int_value, milli_value

SECCOMP_DIR = "/var/lib/kubelet/seccomp"
"""The host directory with the seccomp profiles of type Localhost."""


def security_of(pod: api.Pod, container: api.Container) -> Security:
    """Returns the container's effective securityContext, with defaults from the pod's."""
    shared, own = pod["spec"].get("securityContext") or {}, container.get("securityContext") or {}
    capabilities = own.get("capabilities") or {}
    groups = [*(shared.get("supplementalGroups") or ()), *([shared["fsGroup"]] if "fsGroup" in shared else ())]
    is_unmasked, defaults = own.get("procMount") == "Unmasked", Security()
    return Security(
        user=own.get("runAsUser", shared.get("runAsUser")),
        group=own.get("runAsGroup", shared.get("runAsGroup")),
        groups=groups,
        is_privileged=bool(own.get("privileged")),
        has_read_only_root=bool(own.get("readOnlyRootFilesystem")),
        allows_privilege_escalation=own.get("allowPrivilegeEscalation", True),
        added_capabilities=capabilities.get("add") or (),
        dropped_capabilities=capabilities.get("drop") or (),
        masked_paths=() if is_unmasked else defaults.masked_paths,
        read_only_paths=() if is_unmasked else defaults.read_only_paths,
        seccomp=_profile(own.get("seccompProfile", shared.get("seccompProfile")), SECCOMP_DIR + "/")
        or defaults.seccomp,
        apparmor=_profile(own.get("appArmorProfile", shared.get("appArmorProfile"))),
    )


def _profile(profile: api.SeccompProfile | api.AppArmorProfile | None, directory: str = "") -> SecurityProfile | None:
    if profile is None:
        return None
    name = profile.get("localhostProfile")
    # The API server accepts only these types.
    kind = cast('Literal["RuntimeDefault", "Unconfined", "Localhost"]', profile["type"])
    return SecurityProfile(kind, directory + name if name else "")


def limits_of(resources: api.ResourceRequirements) -> Limits:
    """Returns a container's limits, with the pod-level limits as defaults.

    `resources` holds the container's requests and limits, and the pod-level resources under the key POD.
    """
    requests = resources.get("requests") or {}
    shared = pod_level_of(resources).get("limits") or {}
    limits = {**shared, **(resources.get("limits") or {})}
    return Limits(
        milli_value(limits.get("cpu") or 0),
        milli_value(requests.get("cpu") or limits.get("cpu") or 0),
        int_value(limits.get("memory") or 0),
        int_value(shared.get("memory") or 0),
    )
