"""The volumes of one pod: host directories that are mounted into its containers.

    ROOT/pods/UID/volumes/NAME      emptyDir, and volumes whose files come from objects (volume_files.py)

When an object changes, the files are updated. Tokens are renewed after 80 % of their lifetime, as in Kubernetes. PVCs
resolve to their PersistentVolumes, of which the types hostPath and local are supported. These, and hostPath
volumes, name paths of the node and not of the host (node_files.py). Only provisioned volumes are shared between nodes.

Upstream: pkg/kubelet/volumemanager and pkg/volume.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from pathlib import Path, PurePosixPath

from apiserver.client import AnyObject, Client, TimerClock, TimerHandle
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.nodes.pods import (
    FILE_KINDS,
    CertificateSources,
    DownwardApiSource,
    Files,
    Sources,
    VolumeError,
    build_files,
    check_distinct_claims,
    check_git_repo,
    find_bound_volume,
    list_used_volumes,
    mount_failure,
    write_files,
)
from apiserver.nodes.reports.pod_conditions import format_os_error
from apiserver.nodes.runtime import Mount, Runtime, RuntimeFailure
from apiserver.objects import api
from apiserver.objects.meta import int_value, parse_time
from apiserver.real_nodes.node_files import NodeFiles
from apiserver.sandbox.safe_open import make_dir, resolve_beneath

TOKEN_S = 3600
"""The API's default for the expirationSeconds of a projected token."""
RENEW_AFTER = 0.8
"""The fraction of a token's lifetime after which it is renewed, as in the kubelet's token manager."""
RETRY_S = 30.0
"""The backoff after a failed token renewal.

The shortest token (10 minutes) has 2 minutes left by then, which allows for three retries.
"""
_CHECKS: dict[str, tuple[Callable[[int], bool], str]] = {
    "Directory": (stat.S_ISDIR, "directory"),
    "File": (stat.S_ISREG, "file"),
    "Socket": (stat.S_ISSOCK, "socket file"),
    "CharDevice": (stat.S_ISCHR, "character device"),
    "BlockDevice": (stat.S_ISBLK, "block device"),
}


class Volumes:
    """The volumes of a pod.

    Args:
        directory: Contains the volumes.
        client: Requests service account tokens.
        sources: The objects whose content becomes files.
        on_change: Called when `refresh` must rewrite files.
        runtime: Mounts tmpfs volumes, and assigns the pod's fsGroup.
        files: The node's file system, which has the hostPath and local volumes.

    Attributes:
        paths: The host directory of each volume, except those that are paths of the node.
        updated: The names of the volumes whose files the kubelet writes. Containers may only read them, because a
            symlink created by a container could redirect the kubelet to other host files.
        images: The image ID of each image volume, by volume name. The caller pulls the images.
    """

    def __init__(
        self,
        directory: Path,
        client: Client,
        sources: Sources,
        clock: TimerClock,
        on_change: Callable[[], object],
        runtime: Runtime,
        files: NodeFiles,
    ) -> None:
        self.paths: dict[str, Path] = {}
        self.updated: set[str] = set()
        self.images: dict[str, str] = {}
        self._directory = directory
        self._client = client
        self._sources = sources
        self._clock = clock
        self._on_change = on_change
        self._runtime = runtime
        self._files = files
        self._node_paths: dict[str, PurePosixPath] = {}  # of the hostPath and local volumes, by name
        self._memory_options: dict[str, str] = {}
        self._groups: dict[str, int] = {}  # the fsGroup of the emptyDir volumes that have got it, by name
        self._tokens: dict[tuple[str, int], tuple[str, float]] = {}
        self._renewal: TimerHandle | None = None
        self._uid = ""

    def __contains__(self, name: str) -> bool:
        return name in self.paths or name in self._node_paths

    async def mount(self, downward: DownwardApiSource) -> None:
        """Creates the volumes that containers use. Raises RuntimeFailure with the message for the kubelet's event."""
        self._uid = downward.pod["metadata"]["uid"]
        self._sources.certificates.track(downward.pod)
        volumes = list_used_volumes(downward.pod)
        check_distinct_claims(downward.pod, volumes)
        for volume in volumes:
            if volume["name"] in self:
                continue  # An ephemeral container must not wait for a ConfigMap that was deleted after the pod's start.
            try:
                await self._set_up(downward, volume)
            except (VolumeError, StatusError, ServerUnreachableError, RuntimeFailure, OSError) as error:
                raise mount_failure(volume, error) from error

    async def build_mounts(self, volume_mount: api.VolumeMount, sub_path: str) -> list[Mount]:
        """Returns the mounts for a container's volumeMount. A missing subPath is created as a directory.

        Raises RuntimeFailure or OSError.
        """
        name = volume_mount["name"]
        read_only = bool(volume_mount.get("readOnly")) or name in self.updated or name in self.images
        mount = Mount("", volume_mount["mountPath"], read_only, volume_mount.get("mountPropagation") or "None")
        if name not in self._node_paths:
            host_path, relative = await self._find_on_host(name, sub_path)
            return [mount._replace(host_path=host_path, sub_path=relative)]
        path = self._files.resolve(self._node_paths[name])
        if sub_path:
            try:
                path = self._files.resolve_sub_path(path, sub_path)
            except OSError as error:
                raise _sub_path_failure(name, format_os_error(error)) from error
        return self._files.build_mounts(path, mount)

    async def _find_on_host(self, name: str, sub_path: str) -> tuple[str, str]:
        """Returns the `host_path` and `sub_path` of a Mount.

        Symlinks are resolved now, so that a subPath of a ConfigMap is not updated. Raises RuntimeFailure.
        """
        path = str(self.paths[name])
        if name in self.images:
            return path, await self._runtime.mount_image(self.images[name], path, sub_path)
        if not sub_path:
            return path, ""
        try:
            if name in self._memory_options:  # Only the runtime sees the contents of a tmpfs.
                relative = await self._runtime.mount_memory(path, self._memory_options[name], sub_path)
            else:
                new_dirs = _list_missing_dirs(path, sub_path)
                relative = make_dir(path, sub_path)
                if name in self._groups:  # Only root and members of the group can set the setgid bit.
                    for new_dir in new_dirs:
                        await self._runtime.set_group(path, self._groups[name], new_dir)
        except (OSError, RuntimeFailure) as error:
            cause = format_os_error(error) if isinstance(error, OSError) else error.message
            raise _sub_path_failure(name, cause) from error
        return (f"{path}/{relative}", "") if name in self.updated else (path, relative)

    async def refresh(self, downward: DownwardApiSource) -> dict[str, str]:
        """Writes the files that have changed. Returns the errors by the name of the volume, whose old files then stay."""
        errors = {}
        for volume in downward.pod["spec"].get("volumes") or ():
            if volume["name"] in self.paths and _has_files(volume):
                try:
                    await self._set_up(downward, volume)
                except (VolumeError, StatusError, ServerUnreachableError, OSError) as error:
                    errors[volume["name"]] = str(error)
        return errors

    def close(self) -> None:
        """Stops the object watches, and the renewal of tokens and certificates."""
        self._sources.certificates.forget(self._uid)
        self._sources.unregister_pod(self._uid)
        if self._renewal is not None:
            self._renewal.cancel()
            self._renewal = None

    async def _set_up(self, downward: DownwardApiSource, volume: api.Volume) -> None:
        if "hostPath" in volume:
            await self._set_up_on_node(volume["name"], volume["hostPath"]["path"], volume["hostPath"].get("type"))
        elif "persistentVolumeClaim" in volume or "ephemeral" in volume:
            await self._set_up_pvc(downward.pod, volume)
        else:
            self.paths[volume["name"]] = await self._set_up_in_pod_dir(downward, volume)

    async def _set_up_in_pod_dir(self, downward: DownwardApiSource, volume: api.Volume) -> Path:
        path = self._directory / volume["name"]
        group = (downward.pod["spec"].get("securityContext") or {}).get("fsGroup")
        path.mkdir(parents=True, exist_ok=True)
        if _has_files(volume):
            self.updated.add(volume["name"])

            async def find[ObjectT: AnyObject](
                resource: api.Resource[ObjectT], namespace: str, name: str
            ) -> ObjectT | None:
                return await self._sources.get_and_watch(self._uid, self._on_change, resource, namespace, name)

            async def issue(source: api.ServiceAccountTokenProjection) -> str:
                return await self._token(downward.pod, source)

            has_group = group is not None and await self._runtime.set_group(str(path), group)
            certificates = CertificateSources(self._sources, self._uid, self._on_change)
            files = await build_files(downward, volume, find, issue, certificates)
            if group is not None:
                files = _make_group_readable(_with_private_credentials(files, volume), world_readable=not has_group)
            write_files(path, files)
        elif "emptyDir" in volume:
            is_in_memory = volume["emptyDir"].get("medium") == "Memory"
            mode, owning_group = 0o1777 if is_in_memory else 0o777, 0  # A kubelet leaves a tmpfs its sticky bit.
            path.chmod(mode)  # Containers get this directory if the runtime cannot mount a tmpfs.
            if group is not None and await self._runtime.set_group(str(path), group):
                self._groups[volume["name"]] = group
                mode, owning_group = mode | stat.S_ISGID, group
            if is_in_memory:
                size = _memory_size(downward, volume["emptyDir"])
                self._memory_options[volume["name"]] = options = f"size={size},mode={mode:o},gid={owning_group}"
                await self._runtime.mount_memory(str(path), options)
        elif "image" not in volume:
            if "gitRepo" in volume:
                check_git_repo()
            kind = next((kind for kind in volume if kind != "name"), "")
            raise VolumeError(f"volumes of type {kind} are not supported")
        return path

    async def _token(self, pod: api.Pod, source: api.ServiceAccountTokenProjection) -> str:
        wanted = source.get("audience") or "", source.get("expirationSeconds") or TOKEN_S
        token, renew_s = self._tokens.get(wanted, ("", 0.0))
        now_s = self._clock.now_s()
        if now_s >= renew_s:
            self._renew_after(RETRY_S)  # Schedules a retry in case the request fails.
            issued = await self._client.request_token(pod, audience=wanted[0], duration_s=wanted[1])
            token = issued["token"]
            renew_s = now_s + (parse_time(issued["expirationTimestamp"]) - now_s) * RENEW_AFTER
            self._tokens[wanted] = token, renew_s
        self._renew_after(max(min(renew_s for _, renew_s in self._tokens.values()) - now_s, 1.0))
        return token

    def _renew_after(self, delay_s: float) -> None:
        if self._renewal is not None:
            self._renewal.cancel()
        self._renewal = self._clock.routine.call_later(delay_s, self._on_change)

    async def _set_up_pvc(self, pod: api.Pod, volume: api.Volume) -> None:
        """Finds the directory of the PersistentVolume that is bound to the PVC."""
        persistent_volume = await find_bound_volume(pod, volume, self._sources.find)
        host_path = persistent_volume["spec"].get("hostPath") or {}
        source = host_path or persistent_volume["spec"].get("local")
        if source is None:
            raise VolumeError(
                f'persistentvolume "{persistent_volume["metadata"]["name"]}" is neither of type hostPath nor local'
            )
        claim_uid = persistent_volume["spec"]["claimRef"].get("uid") or ""
        provisioned = self._files.find_provisioned_dir(persistent_volume["metadata"]["name"], source["path"], claim_uid)
        if provisioned is not None:
            self.paths[volume["name"]] = provisioned
        else:
            await self._set_up_on_node(volume["name"], source["path"], host_path.get("type"))

    async def _set_up_on_node(self, name: str, node_path: str, kind: str | None) -> None:
        """Creates or checks the path of a hostPath or local volume, as its type says. Upstream: pkg/volume/hostpath."""
        await self._files.prepare(node_path)
        path = self._files.resolve(node_path)
        if self._files.read_mode(path) is None:
            if kind == "FileOrCreate":
                self._files.create(path, "file")
            elif not kind or kind == "DirectoryOrCreate":  # Without a type, the container runtime creates it.
                self._files.create(path, "directory", 0o755)
        if kind:
            has_type, description = _CHECKS[kind.removesuffix("OrCreate")]
            if not has_type(self._files.read_mode(path) or 0):
                raise VolumeError(f"hostPath type check failed: {node_path} is not a {description}")
        self._node_paths[name] = path


def _list_missing_dirs(volume: str, sub_path: str) -> list[str]:
    """Returns the directories that `make_dir` would create for a subPath, relative to the volume. Raises OSError."""
    resolved = PurePosixPath(resolve_beneath(volume, sub_path))
    return [str(path) for path in (resolved, *resolved.parents) if not os.path.lexists(volume / path)]


def _with_private_credentials(files: Files, volume: api.Volume) -> Files:
    """Takes the files of pod certificates from other users, whatever `defaultMode` says, as upstream does with an fsGroup."""
    private: set[str | None] = set()
    for source in (volume.get("projected") or {}).get("sources") or ():
        if "podCertificate" in source:
            paths = source["podCertificate"]
            private |= {paths.get("credentialBundlePath"), paths.get("keyPath"), paths.get("certificateChainPath")}
    return {name: file._replace(mode=0o600) if name in private else file for name, file in files.items()}


def _make_group_readable(files: Files, *, world_readable: bool) -> Files:
    """Makes the files readable for the pod's fsGroup.

    `world_readable` is needed if the files cannot be chowned to that group.
    """
    added = 0o444 if world_readable else 0o440
    return {name: file._replace(mode=file.mode | added) for name, file in files.items()}


def _memory_size(downward: DownwardApiSource, source: api.EmptyDirVolumeSource) -> int:
    """Returns the size limit of a tmpfs volume in bytes. Upstream: pkg/volume/emptydir."""
    containers = downward.pod["spec"]["containers"]
    limits = [((container.get("resources") or {}).get("limits") or {}).get("memory") for container in containers]
    sizes = [downward.allocatable.get("memory"), source.get("sizeLimit")]
    known = [int_value(size) for size in sizes if size and int_value(size)]
    return min([*known, sum(map(int_value, limits))] if all(limits) else known, default=0)


def _has_files(volume: api.Volume) -> bool:
    return any(kind in volume for kind in FILE_KINDS)


def _sub_path_failure(name: str, cause: str) -> RuntimeFailure:
    message = f'failed to prepare subPath for volumeMount "{name}" of container: {cause}'
    return RuntimeFailure("CreateContainerConfigError", message)
