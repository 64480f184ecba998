"""Defaults, validation and warnings for the regular, init and ephemeral containers of a pod.

This code runs for every new pod, so field paths such as `spec.containers[0].image` are built only for errors.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.enums import PROTOCOLS, enum
from apiserver.objects.kinds.fields import (
    PORT_RANGE,
    as_go_struct,
    choice,
    descending_path,
    no_backsteps,
    required_string,
    too_many,
    unique,
)
from apiserver.objects.kinds.pod_template.container_lists import CONTAINER_LISTS
from apiserver.objects.kinds.pod_template.environment import (
    default_environment,
    validate_environment,
    validate_environment_from,
    warnings_for_environment,
)
from apiserver.objects.kinds.pod_template.images import pull_policy
from apiserver.objects.kinds.pod_template.probes import (
    PROBES,
    default_handler,
    default_probe,
    validate_handler,
    validate_probe,
)
from apiserver.objects.kinds.pod_template.resources import validate_resources
from apiserver.objects.kinds.pod_template.security import validate_container_context
from apiserver.objects.kinds.resource_lists import round_quantities, warnings_for_fractions
from apiserver.objects.meta import (
    check_dns1123_label,
    check_port_name,
    duplicate,
    forbidden,
    invalid,
    missing,
    not_found_value,
    not_supported,
    too_long,
)

_PULL_POLICIES = enum("v1.PullPolicy")
_RESTART_POLICIES = enum("v1.RestartPolicy")
_MESSAGE_POLICIES = ("File", "FallbackToLogsOnError")
_EPHEMERAL_FIELDS = frozenset((
    "name", "image", "command", "args", "workingDir", "envFrom", "env", "resources", "volumeMounts", "volumeDevices",
    "terminationMessagePath", "terminationMessagePolicy", "imagePullPolicy", "securityContext", "stdin", "stdinOnce",
    "tty", "targetContainerName",
))  # fmt: skip
_NOT_EPHEMERAL = "cannot be set for an Ephemeral Container"
RESTART_CONTAINER = "RestartContainer"
_SIDECARS_ONLY = f"must not be set to '{RESTART_CONTAINER}' for non-sidecar initContainers"


# Defaults -------------------------------------------------------------------------------------------------------------


def default_container(container: api.Container) -> None:
    resources = container.setdefault("resources", {})
    if resources:
        round_quantities(resources.get("limits"))
        round_quantities(resources.get("requests"))
    if not container.get("terminationMessagePath"):
        container["terminationMessagePath"] = "/dev/termination-log"
    if not container.get("terminationMessagePolicy"):
        container["terminationMessagePolicy"] = "File"
    if not container.get("imagePullPolicy"):
        container["imagePullPolicy"] = pull_policy(container.get("image", ""))
    for port in container.get("ports") or ():
        if not port.get("protocol"):
            port["protocol"] = "TCP"
    if container.get("env"):
        default_environment(container["env"])
    for name in PROBES:
        if name in container:
            default_probe(container[name])
    if lifecycle := container.get("lifecycle"):
        for hook in ("postStart", "preStop"):
            if hook in lifecycle:
                default_handler(lifecycle[hook])


# Validation -----------------------------------------------------------------------------------------------------------


class PodContext(NamedTuple):
    """The pod fields that container validation needs. `claims` holds the names in spec.resourceClaims."""

    volumes: Mapping[str, api.Volume]
    claims: tuple[str, ...]
    restart_policy: str
    grace_s: int
    host_users: bool


def validate_containers(spec: api.PodSpec, path: str, pod: PodContext) -> Causes:
    """Validates the three lists of containers."""
    given = spec.get("containers") or ()
    names: dict[str, None] = {}
    if not given:
        yield missing(f"{path}.containers")
    for index, container in enumerate(given):
        where = f"{path}.containers[{index}]"
        yield from _validate_common_fields(container, where, pod)
        yield from _validate_unique_name(container, where, names)
        yield from _validate_restart(container, where, is_init=False)
        yield from _validate_probes_and_hooks(container, where, pod.grace_s)
    yield from _validate_host_ports(given, f"{path}.containers")
    for index, container in enumerate(spec.get("initContainers") or ()):
        where = f"{path}.initContainers[{index}]"
        yield from _validate_common_fields(container, where, pod)
        yield from _validate_unique_name(container, where, names) if container.get("name") or "" in names else ()
        yield from _validate_host_ports((container,), f"{path}.initContainers")
        yield from _validate_restart(container, where, is_init=True)
        if container.get("restartPolicy") == "Always":
            yield from _validate_probes_and_hooks(container, where, pod.grace_s)
            continue
        yield from (
            forbidden(f"{where}.{field}", "may not be set for init containers without restartPolicy=Always")
            for field in ("lifecycle", *PROBES)
            if container.get(field) is not None
        )
        yield from (
            invalid(f"{where}.resizePolicy[{position}].restartPolicy", RESTART_CONTAINER, _SIDECARS_ONLY)
            for position, policy in enumerate(container.get("resizePolicy") or ())
            if policy.get("restartPolicy") == RESTART_CONTAINER
            and is_enabled("InPlacePodVerticalScalingInitContainers")
        )
    if spec.get("ephemeralContainers"):
        yield from _validate_ephemeral(spec["ephemeralContainers"], f"{path}.ephemeralContainers", pod, names)


def _validate_ephemeral(
    given: list[api.EphemeralContainer], path: str, pod: PodContext, names: dict[str, None]
) -> Causes:
    targets = frozenset(names)
    for index, container in enumerate(given):
        where = f"{path}[{index}]"
        yield from _validate_common_fields(container, where, pod)
        yield from validate_image_whitespace(container, where)
        yield from _validate_unique_name(container, where, names)
        target = container.get("targetContainerName")
        if target and target not in targets:
            yield not_found_value(f"{where}.targetContainerName", target)
        for field, value in container.items():
            if field not in _EPHEMERAL_FIELDS and value not in ([], "", None):
                yield forbidden(f"{where}.{field}", _NOT_EPHEMERAL)
        if container.get("resources"):
            yield forbidden(f"{where}.resources", _NOT_EPHEMERAL)
        for position, mount in enumerate(container.get("volumeMounts") or ()):
            yield from (
                forbidden(f"{where}.volumeMounts[{position}].{field}", _NOT_EPHEMERAL)
                for field in ("subPath", "subPathExpr")
                if mount.get(field)
            )


def validate_image_whitespace(container: api.Container, path: str) -> list[Cause]:
    """Rejects an image name with surrounding whitespace. Templates are exempt, because old ones may have such names."""
    image = container.get("image", "")
    if image == image.strip():
        return []
    return [invalid(f"{path}.image", image, "must not have leading or trailing whitespace")]


def _validate_unique_name(container: api.Container, path: str, names: dict[str, None]) -> list[Cause]:
    name = container.get("name", "")
    if name in names:
        return [duplicate(f"{path}.name", name)]
    names[name] = None
    return []


def _validate_common_fields(container: api.Container, path: str, pod: PodContext) -> Causes:
    """Validates the fields that all three types of containers share."""
    name = container.get("name")
    if not name or check_dns1123_label(name):
        yield from required_string(name, f"{path}.name", check_dns1123_label)
    if not container.get("image"):
        yield missing(f"{path}.image")
    if container.get("terminationMessagePolicy") not in _MESSAGE_POLICIES:
        yield from choice(
            container.get("terminationMessagePolicy"), f"{path}.terminationMessagePolicy", _MESSAGE_POLICIES
        )
    if container.get("ports"):
        yield from _validate_ports(container["ports"], f"{path}.ports")
    if container.get("env"):
        yield from validate_environment(container["env"], f"{path}.env", pod.volumes)
    if container.get("envFrom"):
        yield from validate_environment_from(container["envFrom"], f"{path}.envFrom")
    if container.get("volumeMounts"):
        yield from _validate_mounts(container, f"{path}.volumeMounts", pod.volumes)
    if container.get("volumeDevices"):
        yield from _validate_devices(container, f"{path}.volumeDevices", pod.volumes)
    if container.get("imagePullPolicy") not in _PULL_POLICIES:
        yield from choice(container.get("imagePullPolicy"), f"{path}.imagePullPolicy", _PULL_POLICIES)
    if container.get("resources"):
        yield from validate_resources(container["resources"], f"{path}.resources", pod.claims)
    if container.get("resizePolicy"):
        yield from _validate_resize_policy(container["resizePolicy"], f"{path}.resizePolicy", pod.restart_policy)
    if container.get("securityContext"):
        yield from validate_container_context(container["securityContext"], f"{path}.securityContext", pod.host_users)


def _validate_probes_and_hooks(container: api.Container, path: str, grace_s: int) -> Causes:
    lifecycle = container.get("lifecycle") or {}
    for hook in ("postStart", "preStop"):
        if lifecycle.get(hook) is not None:
            yield from validate_handler(lifecycle[hook], f"{path}.lifecycle.{hook}", grace_s)
    for kind in PROBES:
        if container.get(kind) is not None:
            yield from validate_probe(container[kind], f"{path}.{kind}", kind, grace_s)


def _validate_restart(container: api.Container, path: str, *, is_init: bool) -> Causes:
    """Validates restartPolicy and restartPolicyRules of a container."""
    policy, rules = container.get("restartPolicy"), container.get("restartPolicyRules") or ()
    if policy is None and not rules:
        return
    may_restart_all = is_enabled("RestartAllContainersOnContainerExits")
    if is_init and policy == "Always" and rules and not may_restart_all:
        why = "restartPolicyRules are not allowed for init containers with restart policy Always"
        yield forbidden(f"{path}.restartPolicyRules", why)
        return
    actions = ("Restart", "RestartAllContainers") if may_restart_all else ("Restart",)
    if policy is not None and policy not in _RESTART_POLICIES:
        yield not_supported(f"{path}.restartPolicy", policy, _RESTART_POLICIES)
    if rules and policy is None:
        yield missing(f"{path}.restartPolicy", "must specify restartPolicy when restart rules are used")
        if is_init and is_enabled("InitRulesNeedPolicyFirst"):
            return
    if len(rules) > 20:
        yield _too_many_in_rules(f"{path}.restartPolicyRules", len(rules), 20)
    for index, rule in enumerate(rules):
        where = f"{path}.restartPolicyRules[{index}]"
        yield from choice(rule.get("action") or "", f"{where}.action", actions, nullable=True)
        codes = rule.get("exitCodes")
        if codes is None:
            yield missing(f"{where}.exitCodes", "must be specified")
        else:
            yield from choice(
                codes.get("operator") or "", f"{where}.exitCodes.operator", ("In", "NotIn"), nullable=True
            )
            values = codes.get("values") or ()
            if len(values) > 255:
                yield _too_many_in_rules(f"{where}.exitCodes.values", len(values), 255)


def _too_many_in_rules(path: str, count: int, limit: int) -> Cause:
    return too_many(path, count, limit) if is_enabled("TooManyRestartRules") else too_long(path, limit)


def _validate_resize_policy(policies: list[api.ContainerResizePolicy], path: str, restart_policy: str) -> Causes:
    seen: set[str] = set()
    for index, policy in enumerate(policies):
        name, restart = policy.get("resourceName", ""), policy.get("restartPolicy", "")
        yield from unique(name, f"{path}[{index}]", seen)
        yield from choice(name, path, ("cpu", "memory"))
        yield from choice(restart, path, ("NotRequired", RESTART_CONTAINER))
        if restart_policy == "Never" and restart != "NotRequired":
            field = "pod `restartPolicy`" if is_enabled("ResizePolicyErrorNamesPod") else "`restartPolicy`"
            yield invalid(path, restart, f"must be 'NotRequired' when {field} is 'Never'")


# Ports ----------------------------------------------------------------------------------------------------------------


def _validate_ports(ports: list[api.ContainerPort], path: str) -> Causes:
    names: set[str] = set()
    for index, entry in enumerate(ports):
        name, number, host = entry.get("name"), entry.get("containerPort", 0), entry.get("hostPort", 0)
        if name:
            problems = check_port_name(name)
            if problems:
                yield from (invalid(f"{path}[{index}].name", name, why) for why in problems)
            elif name in names:
                yield duplicate(f"{path}[{index}].name", name)
            else:
                names.add(name)
        if not number:
            yield missing(f"{path}[{index}].containerPort")
        elif not 1 <= number <= 65535:
            yield invalid(f"{path}[{index}].containerPort", number, PORT_RANGE)
        if host and not 1 <= host <= 65535:
            yield invalid(f"{path}[{index}].hostPort", host, PORT_RANGE)
        if entry.get("protocol") not in PROTOCOLS:
            yield from choice(entry.get("protocol"), f"{path}[{index}].protocol", PROTOCOLS)


def _validate_host_ports(given: Iterable[api.Container], path: str) -> Causes:
    """Validates that each host port is used only once."""
    seen: set[str] = set()
    for index, container in enumerate(given):
        for position, entry in enumerate(container.get("ports") or ()):
            number = entry.get("hostPort")
            if number:
                key = f"{entry.get('protocol', '')}/{entry.get('hostIP', '')}/{number}"
                if key in seen:
                    yield duplicate(f"{path}[{index}].ports[{position}].hostPort", key)
                seen.add(key)


def host_network_ports(spec: api.PodSpec, path: str) -> list[Cause]:
    """Validates that hostPort equals containerPort, as a pod with hostNetwork requires."""
    return [
        invalid(
            f"{path}.containers[{index}].ports[{position}].hostPort",
            entry["hostPort"],
            "must match `containerPort` when `hostNetwork` is true",
        )
        for index, container in enumerate(spec.get("containers") or ())
        for position, entry in enumerate(container.get("ports") or ())
        if entry.get("hostPort") and entry["hostPort"] != entry.get("containerPort")
    ]


# Mounts and devices ---------------------------------------------------------------------------------------------------


_PLAIN_MOUNT = frozenset(("name", "mountPath", "readOnly"))
"""Most mounts have only these fields."""


def _validate_mounts(container: api.Container, path: str, volumes: Mapping[str, api.Volume]) -> Causes:
    target_paths: set[str] = set()
    device_names = {}
    for device in container.get("volumeDevices") or ():
        device_names[device.get("name", "")] = device.get("devicePath", "")
    device_paths = frozenset(device_names.values())
    for index, mount in enumerate(container["volumeMounts"]):
        name, target_path = mount.get("name", ""), mount.get("mountPath", "")
        if not name:
            yield missing(f"{path}[{index}].name")
        if name not in volumes:
            yield not_found_value(f"{path}[{index}].name", name)
        if not target_path:
            yield missing(f"{path}[{index}].mountPath")
        if target_path in target_paths:
            yield invalid(f"{path}[{index}].mountPath", target_path, "must be unique")
        target_paths.add(target_path)
        if name in device_names:
            yield invalid(f"{path}[{index}].name", name, "must not already exist in volumeDevices")
        if target_path in device_paths:
            why = "must not already exist as a path in volumeDevices"
            yield invalid(f"{path}[{index}].mountPath", target_path, why)
        if mount.keys() <= _PLAIN_MOUNT:
            continue
        for field in ("subPath", "subPathExpr"):
            if mount.get(field):
                yield from descending_path(mount[field], f"{path}.{field}")  # Kubernetes omits some indexes
        if mount.get("subPath") and mount.get("subPathExpr"):
            why = "subPathExpr and subPath are mutually exclusive"
            yield invalid(f"{path}[{index}].subPathExpr", mount["subPathExpr"], why)
        if mount.get("mountPropagation") is not None:
            yield from _validate_propagation(mount["mountPropagation"], f"{path}.mountPropagation", container)
        if mount.get("recursiveReadOnly") not in (None, "Disabled"):
            yield from _validate_recursive_read_only(mount, f"{path}.recursiveReadOnly")


def _validate_propagation(mode: str, path: str, container: api.Container) -> list[Cause]:
    if mode not in enum("v1.MountPropagationMode"):
        return [not_supported(path, mode, enum("v1.MountPropagationMode"))]
    if mode == "Bidirectional" and not (container.get("securityContext") or {}).get("privileged"):
        return [forbidden(path, "Bidirectional mount propagation is available only to privileged containers")]
    return []


def _validate_recursive_read_only(mount: api.VolumeMount, path: str) -> Causes:
    mode = mount["recursiveReadOnly"]
    if mode not in ("IfPossible", "Enabled"):
        yield not_supported(path, mode, ("Disabled", "Enabled", "IfPossible"))
        return
    if not mount.get("readOnly"):
        yield forbidden(path, "may only be specified when readOnly is true")
    if mount.get("mountPropagation") not in (None, "None"):
        yield forbidden(path, "may only be specified when mountPropagation is None or not specified")


def _validate_devices(container: api.Container, path: str, volumes: Mapping[str, api.Volume]) -> Causes:
    names: set[str] = set()
    target_paths: set[str] = set()
    mounts = {mount.get("name", ""): mount.get("mountPath", "") for mount in container.get("volumeMounts") or ()}
    mount_paths = frozenset(mounts.values())
    for index, device in enumerate(container["volumeDevices"]):
        where, name, target_path = f"{path}[{index}]", device.get("name", ""), device.get("devicePath", "")
        if not name:
            yield missing(f"{where}.name")
        if name in names:
            yield invalid(f"{where}.name", name, "must be unique")
        if name not in volumes:
            yield not_found_value(f"{where}.name", name)
        elif not volumes[name].keys() & {"persistentVolumeClaim", "ephemeral"}:
            why = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
            yield invalid(f"{where}.name", name, why)
        if not target_path:
            yield missing(f"{where}.devicePath")
        if target_path in target_paths:
            yield invalid(f"{where}.devicePath", target_path, "must be unique")
        if no_backsteps(target_path, ""):
            yield invalid(f"{where}.devicePath", target_path, "can not contain backsteps ('..')")
        else:
            target_paths.add(target_path)
        if name in mounts:
            yield invalid(f"{where}.name", name, "must not already exist in volumeMounts")
        if target_path in mount_paths:
            yield invalid(f"{where}.devicePath", target_path, "must not already exist as a path in volumeMounts")
        if name:
            names.add(name)


# Warnings -------------------------------------------------------------------------------------------------------------

_MAX_COMPARED = 10
"""The maximum number of earlier ports to compare a port with.

Without it, a pod could have millions of pairs. Only warnings about further duplicates of the same port are lost.
"""


def warnings_for_containers(spec: api.PodSpec, path: str) -> list[str]:
    """Returns warnings for the resources, environment variables and ports of all containers."""
    warnings: list[str] = []
    port_warnings: list[str] = []
    name_warnings: list[str] = []
    ports_by_name: dict[str, str] = {}
    ports_by_number: dict[tuple[Any, Any], list[tuple[str, Any, Any]]] = {}
    for field in CONTAINER_LISTS:
        for index, container in enumerate(spec.get(field) or ()):
            where, resources = f"{path}.{field}[{index}]", container.get("resources")
            if resources:
                for name in ("memory", "ephemeral-storage"):
                    for kind in ("limits", "requests"):
                        if kind in resources and name in resources[kind]:
                            warnings += warnings_for_fractions(resources[kind], f"{where}.resources.{kind}", name)
            if "env" in container:
                warnings += warnings_for_environment(container["env"] or [], f"{where}.env")
            for position, port in enumerate(container.get("ports") or ()):
                earlier = ports_by_number.setdefault((port.get("containerPort"), port.get("protocol")), [])
                current = f"{where}.ports[{position}]", port.get("hostIP", ""), port.get("hostPort", 0)
                if current[1] and not current[2]:
                    port_warnings.append(f"{current[0]}: hostIP set without hostPort: {_format_port(port)}")
                if port.get("name") and (first := ports_by_name.setdefault(port["name"], current[0])) != current[0]:
                    effect = f"services and probes that select ports by name will use {first}"
                    name_warnings.append(f'{current[0]}: duplicate port name "{port["name"]}" with {first}, {effect}')
                port_warnings += _duplicate_port(current, earlier)
                if len(earlier) < _MAX_COMPARED:
                    earlier.append(current)
    return warnings + port_warnings + name_warnings


def _format_port(port: api.ContainerPort) -> str:
    """Formats a port as Go prints its struct."""
    fields = as_go_struct(port, name="", hostPort=0, containerPort=0, protocol="", hostIP="")
    return "{" + " ".join(f"{name}:{value}" for name, value in fields.items()) + "}"


def _duplicate_port(port: tuple[str, Any, Any], earlier: list[tuple[str, Any, Any]]) -> Iterator[str]:
    """Yields warnings for ports with the same containerPort and protocol. A port is (path, hostIP, hostPort)."""
    where, ip, number = port
    for other, other_ip, other_number in earlier:
        if (ip, number) == (other_ip, other_number):
            yield f"{where}: duplicate port definition with {other}"
        elif not number or not other_number:
            yield f"{where}: overlapping port definition with {other}"
        elif number == other_number and (not ip) != (not other_ip):
            yield f"{where}: dangerously ambiguous port definition with {other}"
