"""The volumes of one pod: host directories that are mounted into its containers, on a real node or in a test.

    DIRECTORY/NAME          emptyDir, and volumes whose files come from objects (volume_files.py)
    DIRECTORY/NAME@USER     such files as one user may read them, in the sandbox
    DIRECTORY/.shm          the pod's /dev/shm, in the sandbox

When an object changes, the files are updated. PVCs resolve to their PersistentVolumes, of which the types hostPath and local
are supported. These, and hostPath volumes, name paths of the node and not of the host (node_files.py). Only provisioned volumes
are shared between nodes.

In the sandbox, a container's user owns all these files, which on a kubelet belong to root. So the owner's permissions are
changed where they would give that user another access than a kubelet does.

Upstream: pkg/kubelet/volumemanager and pkg/volume.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple, Protocol, cast

from apiserver.client import AnyObject
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.nodes.node_files import NodeFiles
from apiserver.nodes.pods import (
    CONFIG_ERROR,
    FILE_KINDS,
    CertificateSources,
    DownwardApiSource,
    Files,
    Sources,
    VolumeError,
    build_files,
    check_distinct_claims,
    check_git_repo,
    expand_sub_path,
    find_bound_volume,
    list_used_volumes,
    mount_failure,
    write_files,
)
from apiserver.nodes.reports.pod_conditions import format_os_error
from apiserver.nodes.runtime import Mount, RuntimeFailure, Security
from apiserver.objects import api
from apiserver.objects.meta import int_value
from apiserver.sandbox.safe_open import make_dir, open_beneath, resolve_beneath

SHARED_MEMORY = "/dev/shm"
SHARED_MEMORY_BYTES = 64 * 1024 * 1024
"""The size of a pod's /dev/shm in containerd."""
_OWNED_SOURCES = ("serviceAccountToken", "clusterTrustBundle", "podCertificate")
"""The sources of a projected volume whose files a kubelet gives to the pod's user."""
_CHECKS: dict[str, tuple[Callable[[int], bool], str]] = {
    "Directory": (stat.S_ISDIR, "directory"),
    "File": (stat.S_ISREG, "file"),
    "Socket": (stat.S_ISSOCK, "socket file"),
    "CharDevice": (stat.S_ISCHR, "character device"),
    "BlockDevice": (stat.S_ISBLK, "block device"),
}


class _Reader(NamedTuple):
    """The user of a container, with all its groups."""

    user: int
    groups: tuple[int, ...]


class _Content(NamedTuple):
    """The files of a volume with a kubelet's modes. They belong to root and `group`, but the pod's user has `owned`."""

    files: Files
    group: int
    owned: Collection[str]


class VolumeRuntime(Protocol):
    """What volumes need of a `Runtime`, which documents these members."""

    uses_sandbox: bool

    async def mount_memory(self, directory: str, options: str, sub_path: str = "") -> str: ...

    async def mount_image(self, image: str, directory: str, sub_path: str = "") -> str: ...

    async def set_group(self, volume: str, group: int, sub_path: str = "") -> bool: ...


class Volumes:
    """The volumes of a pod.

    Args:
        directory: Contains the volumes.
        sources: The objects whose content becomes files.
        on_change: Called when `refresh` must rewrite files.
        runtime: Mounts tmpfs volumes, and assigns the pod's fsGroup.
        files: The node's file system, which has the hostPath and local volumes.
        issue: Returns the token for a source of a projected volume.
        placed: The directories of the volumes that the caller keeps elsewhere, by name. A PVC among them needs no
            PersistentVolume.
        adapt: Returns an object as the pod is to see it.

    Attributes:
        paths: The host directory of each volume, except those that are paths of the node.
        writes: How often files were written because they had changed.
        updated: The names of the volumes whose files the kubelet writes. Containers may only read them, because a
            symlink created by a container could redirect the kubelet to other host files.
        images: The image ID of each image volume, by volume name. The caller pulls the images.
    """

    def __init__(
        self,
        directory: Path,
        sources: Sources,
        on_change: Callable[[], object],
        runtime: VolumeRuntime,
        files: NodeFiles,
        issue: Callable[[api.Pod, api.ServiceAccountTokenProjection], Awaitable[str]],
        *,
        placed: Mapping[str, Path] = frozendict(),
        adapt: Callable[[Any], Awaitable[Any]] | None = None,
    ) -> None:
        self.paths: dict[str, Path] = {}
        self.writes = 0
        self.updated: set[str] = set()
        self.images: dict[str, str] = {}
        self._directory = directory
        self._sources = sources
        self._on_change = on_change
        self._runtime = runtime
        self._issue = issue
        self._placed = placed
        self._adapt = adapt
        self._files = files
        self._node_paths: dict[str, PurePosixPath] = {}  # of the hostPath and local volumes, by name
        self._memory_options: dict[str, str] = {}
        self._groups: dict[str, int] = {}  # the fsGroup of the emptyDir volumes that have got it, by name
        self._read_only: set[str] = set()  # the volumes whose PVC the pod uses read-only
        self._contents: dict[str, _Content] = {}  # of the volumes whose files come from objects, by name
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

    async def build_mounts(
        self, container: api.Container, variables: Mapping[str, str], security: Security, others: Sequence[Mount] = ()
    ) -> list[Mount]:
        """Returns the mounts of a container, with those of `others` that no volume replaces. Raises RuntimeFailure or OSError."""
        reader = None
        if self._runtime.uses_sandbox and security.user:
            reader = _Reader(security.user, (security.group or 0, *security.groups))
        mounts = []
        for wanted in container.get("volumeMounts") or ():
            if wanted["name"] not in self:
                message = f'cannot find volume "{wanted["name"]}" to mount into container "{container["name"]}"'
                raise RuntimeFailure(CONFIG_ERROR, message)
            mounts += await self._build_mounts_of(wanted, expand_sub_path(wanted, variables), reader)

        taken = set(map(_normalize_target, mounts))
        mounts += [mount for mount in others if _normalize_target(mount) not in taken]
        if self._runtime.uses_sandbox and PurePosixPath(SHARED_MEMORY) not in taken:
            directory = self._placed.get(SHARED_MEMORY, self._directory / ".shm")
            directory.mkdir(parents=True, exist_ok=True)
            await self._runtime.mount_memory(str(directory), f"size={SHARED_MEMORY_BYTES},mode=1777")
            mounts.append(Mount(str(directory), SHARED_MEMORY))
        self._make_nested_mount_points(mounts)
        return mounts

    def _make_nested_mount_points(self, mounts: Sequence[Mount]) -> None:
        """A runtime cannot create a mount point in a volume that is read-only. Upstream: MakeNestedMountpoints."""
        for outer in mounts:
            directory = Path(outer.host_path)
            if directory.parent != self._directory or directory.name.partition("@")[0] not in self.updated:
                continue
            for inner in mounts:
                if _normalize_target(outer) in _normalize_target(inner).parents:
                    path = str(_normalize_target(inner).relative_to(_normalize_target(outer)))
                    is_file = Path(inner.host_path, inner.sub_path).is_file()
                    # If a key of the volume has that path, the runtime reports the error.
                    with (
                        suppress(OSError),
                        open_beneath(outer.host_path, path, make="file" if is_file else "directory"),
                    ):
                        pass

    async def _build_mounts_of(
        self, volume_mount: api.VolumeMount, sub_path: str, reader: _Reader | None
    ) -> list[Mount]:
        """Returns the mounts for one volumeMount. A missing subPath is created as a directory."""
        name = volume_mount["name"]
        read_only = bool(volume_mount.get("readOnly")) or name in {*self.updated, *self.images, *self._read_only}
        mount = Mount("", volume_mount["mountPath"], read_only, volume_mount.get("mountPropagation") or "None")
        if name not in self._node_paths:
            host_path, relative = await self._find_on_host(name, sub_path, reader)
            return [mount._replace(host_path=host_path, sub_path=relative)]
        path = self._files.resolve(self._node_paths[name])
        if sub_path:
            try:
                path = self._files.resolve_sub_path(path, sub_path)
            except OSError as error:
                raise _sub_path_failure(name, format_os_error(error)) from error
        return self._files.build_mounts(path, mount)

    async def _find_on_host(self, name: str, sub_path: str, reader: _Reader | None) -> tuple[str, str]:
        """Returns the `host_path` and `sub_path` of a Mount.

        Symlinks are resolved now, so that a subPath of a ConfigMap is not updated. Raises RuntimeFailure.
        """
        path = str(self.paths[name])
        if reader is not None and name in self.updated:
            path = str(self._write_for(name, reader))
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

    async def _set_up(self, downward: DownwardApiSource, volume: api.Volume) -> None:
        if (volume.get("persistentVolumeClaim") or {}).get("readOnly"):
            self._read_only.add(volume["name"])
        if "hostPath" in volume:
            await self._set_up_on_node(volume["name"], volume["hostPath"]["path"], volume["hostPath"].get("type"))
        elif "persistentVolumeClaim" in volume or "ephemeral" in volume:
            await self._set_up_pvc(downward.pod, volume)
        else:
            self.paths[volume["name"]] = await self._set_up_in_pod_dir(downward, volume)

    async def _set_up_in_pod_dir(self, downward: DownwardApiSource, volume: api.Volume) -> Path:
        path = self._placed.get(volume["name"], self._directory / volume["name"])
        group = (downward.pod["spec"].get("securityContext") or {}).get("fsGroup")
        is_new = not path.exists()
        path.mkdir(parents=True, exist_ok=True)
        if _has_files(volume):
            self.updated.add(volume["name"])

            async def find[ObjectT: AnyObject](
                resource: api.Resource[ObjectT], namespace: str, name: str
            ) -> ObjectT | None:
                found = await self._sources.get_and_watch(self._uid, self._on_change, resource, namespace, name)
                return found if self._adapt is None else await self._adapt(found)

            has_group = group is not None and await self._runtime.set_group(str(path), group)
            certificates = CertificateSources(self._sources, self._uid, self._on_change)
            files = await build_files(downward, volume, find, partial(self._issue, downward.pod), certificates)
            if group is not None:
                is_for_all = not has_group and not self._runtime.uses_sandbox
                files = _make_group_readable(_with_private_credentials(files, volume), world_readable=is_for_all)
            content = _Content(files, group or 0, _list_owned_files(volume))
            if self._contents.get(volume["name"]) != content:
                self._write(volume["name"], path, content)
        elif "emptyDir" in volume:
            is_in_memory = volume["emptyDir"].get("medium") == "Memory"
            mode, owning_group = 0o1777 if is_in_memory else 0o777, 0  # A kubelet leaves a tmpfs its sticky bit.
            if is_new:  # Otherwise a container may have changed the mode.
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

    def _write(self, name: str, path: Path, content: _Content) -> None:
        """Writes the files of a volume for its owner, and for each user who has a directory of their own."""
        files = content.files
        if self._runtime.uses_sandbox:  # The owner stands for root, who can read every file.
            files = {key: file._replace(mode=file.mode | stat.S_IRUSR) for key, file in files.items()}
        write_files(path, files)
        # The directories are found on disk, because containers keep them when the kubelet restarts.
        for copy in self._directory.glob(f"{name}@*"):
            write_files(copy, _restrict_files(content, is_in_group=copy.suffix == ".1"))
        self._contents[name] = content
        self.writes += 1

    def _write_for(self, name: str, reader: _Reader) -> Path:
        """Returns the directory with the reader's copy of a volume, and creates it if it is missing."""
        content = self._contents[name]
        is_in_group = content.group in reader.groups
        path = self._directory / f"{name}@{reader.user}.{int(is_in_group)}"
        if not path.exists():
            write_files(path, _restrict_files(content, is_in_group=is_in_group))
        return path

    async def _set_up_pvc(self, pod: api.Pod, volume: api.Volume) -> None:
        """Finds the directory of the PersistentVolume that is bound to the PVC."""
        if volume["name"] in self._placed:
            self.paths[volume["name"]] = self._placed[volume["name"]]
            return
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


def _normalize_target(mount: Mount) -> PurePosixPath:
    """Returns the absolute path of a mount in its container, where /var/run is a symlink to /run."""
    path = PurePosixPath(os.path.normpath("/" + mount.container_path.lstrip("/")))
    return PurePosixPath("/", *path.parts[2:]) if path.is_relative_to("/var/run") else path


def _list_owned_files(volume: api.Volume) -> set[str]:
    owned: set[str] = set()
    for source in (volume.get("projected") or {}).get("sources") or ():
        for kind, fields in cast("dict[str, dict[str, Any]]", source).items():
            if kind in _OWNED_SOURCES:
                owned.update(value for field, value in fields.items() if field.lower().endswith("path"))
    return owned


def _restrict_files(content: _Content, *, is_in_group: bool) -> Files:
    """Returns the files with the modes that let their owner read and execute just what a user could on a kubelet."""
    restricted = {}
    for name, file in content.files.items():
        if name in content.owned:
            access = file.mode | stat.S_IRUSR
        elif is_in_group:
            access = file.mode << 3
        else:
            access = file.mode << 6
        decided = stat.S_IRUSR | stat.S_IXUSR
        restricted[name] = file._replace(mode=(file.mode & ~decided) | (access & decided))
    return restricted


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
