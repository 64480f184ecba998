"""Converts between the types of `apiserver.real_nodes.runtimes` and CRI's protobuf messages.

Upstream: pkg/kubelet/kuberuntime.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping

from apiserver.nodes.runtime import (
    Container,
    ContainerConfig,
    Image,
    Limits,
    Sandbox,
    SandboxConfig,
    Security,
    SecurityProfile,
)
from kvcluster import pb

NODE_LABEL = "kvcluster/node"
"""The label with the node of a sandbox or container. A runtime may serve several nodes, and other clients too."""
CONFIG_ANNOTATION = "kvcluster/sandbox"
"""The annotation with the sandbox's configuration, which CRI needs for each container, even after a kubelet restart."""
STREAMS_ANNOTATION = "kvcluster/streams"
"""The annotation that lists which of "tty" and "stdin" a container has, for `attach`."""
RUNNING = 1
"""The state of a running container in CRI's messages."""

_POD, _CONTAINER, _NODE, _TARGET = range(4)
"""Values of CRI's NamespaceMode."""
_PROTOCOLS = {"TCP": 0, "UDP": 1, "SCTP": 2}
_PROFILES = {"RuntimeDefault": 0, "Unconfined": 1, "Localhost": 2}
_PROPAGATIONS = {"None": 0, "HostToContainer": 1, "Bidirectional": 2}
_STATES = ("created", "running", "exited", "exited")
_CPU_PERIOD_US, _MIN_CPU_QUOTA_US = 100_000, 1000
"""The CFS period, and the smallest CFS quota that the kernel accepts. Upstream: pkg/kubelet/cm."""


def build_sandbox(
    config: SandboxConfig, node: str, cgroup_parent: str = "", *, names_host_pods: bool = False
) -> pb.PodSandboxConfig:
    """`names_host_pods` says that the runtime can give a pod with hostNetwork a hostname, as our own containerd can."""
    message = pb.PodSandboxConfig(
        metadata=pb.PodSandboxMetadata(
            name=config.name, uid=config.uid, namespace=config.namespace, attempt=config.attempt
        ),
        hostname="" if config.host_network and not names_host_pods else config.hostname,
        log_directory=config.log_dir,
        dns_config=pb.DNSConfig(servers=config.dns.servers, searches=config.dns.searches, options=config.dns.options),
        port_mappings=[
            pb.CriPortMapping(
                protocol=_PROTOCOLS[port.protocol],
                container_port=port.container_port,
                host_port=port.host_port,
                host_ip=port.host_ip,
            )
            for port in config.ports
        ],
        linux=pb.LinuxPodSandboxConfig(
            cgroup_parent=cgroup_parent,
            sysctls=dict(config.sysctls),
            security_context=pb.LinuxSandboxSecurityContext(
                namespace_options=_namespaces(config),
                privileged=config.is_privileged,
                seccomp=_profile(SecurityProfile("RuntimeDefault")),
            ),
        ),
    )
    encoded = base64.b64encode(message.SerializeToString()).decode()
    message.labels.update({**config.labels, NODE_LABEL: node})
    message.annotations.update({**config.annotations, CONFIG_ANNOTATION: encoded})
    return message


def _namespaces(config: SandboxConfig) -> pb.NamespaceOption:
    own_processes = _POD if config.shares_pid_namespace else _CONTAINER
    return pb.NamespaceOption(
        network=_NODE if config.host_network else _POD,
        pid=_NODE if config.host_pid else own_processes,
        ipc=_NODE if config.host_ipc else _POD,
    )


def read_sandbox(sandbox: pb.PodSandbox, ip: str) -> Sandbox:
    metadata = sandbox.metadata
    return Sandbox(
        sandbox.id,
        metadata.name,
        metadata.namespace,
        metadata.uid,
        ip,
        sandbox.state == 0,
        sandbox.created_at / 1e9,
        metadata.attempt,
        _without(sandbox.labels, NODE_LABEL),
        _without(sandbox.annotations, CONFIG_ANNOTATION),
    )


def _without(entries: Mapping[str, str], own: str) -> dict[str, str]:
    return {name: value for name, value in entries.items() if name != own}


def stored_config(sandbox: pb.PodSandbox) -> pb.PodSandboxConfig:
    return pb.PodSandboxConfig.FromString(base64.b64decode(sandbox.annotations[CONFIG_ANNOTATION]))


def build_container(
    config: ContainerConfig, sandbox: pb.PodSandboxConfig, node: str, target_id: str, image_user: str
) -> pb.CriContainerConfig:
    """Builds a container's CRI configuration.

    `target_id` is the container whose PID namespace it joins, or "". `image_user` is a number, a name, or "" for root.
    """
    shared = sandbox.linux.security_context.namespace_options
    pid = _TARGET if target_id else shared.pid
    namespaces = pb.NamespaceOption(network=shared.network, pid=pid, ipc=shared.ipc, target_id=target_id)
    return pb.CriContainerConfig(
        metadata=pb.ContainerMetadata(name=config.name, attempt=config.attempt),
        image=pb.ImageSpec(image=config.image),
        command=config.command,
        args=config.args,
        working_dir=config.working_dir,
        envs=[pb.CriEnv(key=key, value=value) for key, value in config.env],
        mounts=[
            pb.CriMount(
                container_path=mount.container_path,
                host_path=mount.host_path,
                readonly=mount.read_only,
                propagation=_PROPAGATIONS[mount.propagation],
            )
            for mount in config.mounts
        ],
        devices=[
            pb.CriDevice(
                container_path=device.container_path, host_path=device.host_path, permissions=device.permissions
            )
            for device in config.devices
        ],
        labels={**config.labels, NODE_LABEL: node},
        annotations={**config.annotations, STREAMS_ANNOTATION: _format_streams(config)},
        log_path=config.log_path,
        stdin=config.stdin,
        stdin_once=config.stdin_once,
        tty=config.tty,
        linux=pb.LinuxContainerConfig(
            resources=build_resources(config.limits, config.oom_score),
            security_context=_security(config.security, namespaces, image_user),
        ),
    )


def _format_streams(config: ContainerConfig) -> str:
    """Returns the value of STREAMS_ANNOTATION."""
    streams = "tty " if config.tty else ""
    if config.stdin:
        streams += "stdin"
    return streams


def build_resources(limits: Limits, oom_score: int = 0) -> pb.LinuxContainerResources:
    return pb.LinuxContainerResources(
        cpu_period=_CPU_PERIOD_US if limits.cpu_millis else 0,
        cpu_quota=max(_MIN_CPU_QUOTA_US, limits.cpu_millis * _CPU_PERIOD_US // 1000) if limits.cpu_millis else 0,
        cpu_shares=max(2, limits.cpu_request_millis * 1024 // 1000),
        memory_limit_in_bytes=limits.memory_bytes,
        oom_score_adj=oom_score,
    )


def _security(security: Security, namespaces: pb.NamespaceOption, image_user: str) -> pb.LinuxContainerSecurityContext:
    message = pb.LinuxContainerSecurityContext(
        capabilities=pb.Capability(
            add_capabilities=security.added_capabilities, drop_capabilities=security.dropped_capabilities
        ),
        privileged=security.is_privileged,
        namespace_options=namespaces,
        readonly_rootfs=security.has_read_only_root,
        supplemental_groups=security.groups,
        no_new_privs=not security.allows_privilege_escalation,
        masked_paths=security.masked_paths,
        readonly_paths=security.read_only_paths,
        seccomp=_profile(security.seccomp),
        apparmor=_profile(security.apparmor) if security.apparmor is not None else None,
    )
    user = security.user
    if security.group is not None:
        message.run_as_group.value = security.group
        message.run_as_group.SetInParent()
        if user is None and image_user and not image_user.isdigit():
            message.run_as_username = image_user
        elif user is None:  # runtimes reject a group without a user
            user = int(image_user or 0)
    if user is not None:
        message.run_as_user.value = user
        message.run_as_user.SetInParent()  # 0 is root, not the image's user
    return message


def _profile(profile: SecurityProfile) -> pb.SecurityProfile:
    return pb.SecurityProfile(profile_type=_PROFILES[profile.kind], localhost_ref=profile.name)


def read_container(container: pb.CriContainer, status: pb.CriContainerStatus) -> Container:
    """Converts a CRI container. Drops the reasons "Completed" and "Error", which add nothing to the exit code.

    containerd records start times with a delay, so a short-lived process can appear to finish before it started.
    """
    finished_ns = status.finished_at and max(status.started_at, status.finished_at)
    return Container(
        container.id,
        container.pod_sandbox_id,
        container.metadata.name,
        container.metadata.attempt,
        _STATES[status.state],  # type: ignore[arg-type]
        status.image_ref,
        container.created_at / 1e9,
        status.started_at / 1e9,
        finished_ns / 1e9,
        status.exit_code,
        "" if status.reason in ("Completed", "Error") else status.reason,
        status.message,
        _without(container.labels, NODE_LABEL),
        _without(container.annotations, STREAMS_ANNOTATION),
    )


def read_image(image: pb.CriImage) -> Image:
    user = image.username or (str(image.uid.value) if image.HasField("uid") else "")
    return Image(image.id, [*image.repo_tags, *image.repo_digests], image.size, user)
