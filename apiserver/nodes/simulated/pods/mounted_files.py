"""The files that a simulated container gets from ConfigMaps, Secrets, the downward API and projected volumes."""

from __future__ import annotations

import posixpath
import stat
import sys

from apiserver.nodes.pods import FILE_KINDS, CertificateSources, DownwardApiSource, File, Find, VolumeError, build_files
from apiserver.nodes.simulated.shell import UNKNOWN, Files
from apiserver.objects import api

MAX_FILE_BYTES = 32 * 1024
"""The content of a larger file is unknown. It is the size of the longest script that the shell interprets."""
MAX_TOTAL_BYTES = 256 * 1024
"""The paths and contents that are kept for one container. A volume that would exceed it is unknown."""

Volumes = dict[str, dict[str, File]]
"""The files of each mount by their relative paths, keyed by the mountPath."""
_TOKEN = "\0"
"""Stands for a ServiceAccount token. As a binary file, it is unknown."""


def list_file_mounts(pod: api.Pod, container: api.Container) -> list[tuple[api.VolumeMount, api.Volume]]:
    """Returns each volumeMount whose files the cluster holds, with its volume."""
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes") or ()}
    return [
        (mount, volumes[mount["name"]])
        for mount in container.get("volumeMounts") or ()
        if "subPathExpr" not in mount and any(kind in volumes.get(mount["name"], ()) for kind in FILE_KINDS)
    ]


async def read_volumes(
    downward: DownwardApiSource,
    container: api.Container,
    find: Find,
    certificates: CertificateSources,
    earlier: Volumes | None,
) -> Volumes:
    """Reads the container's mounts. `earlier` is the last result for the same run of the container, or None.

    As with a kubelet, a mount keeps its earlier files if it has a subPath, or if its source no longer exists.
    Raises StatusError and ServerUnreachableError.
    """

    async def issue_token(source: api.ServiceAccountTokenProjection) -> str:
        return _TOKEN

    volumes: Volumes = {}
    total_bytes = 0
    for mount, volume in list_file_mounts(downward.pod, container):
        files = (earlier or {}).get(mount["mountPath"])
        if earlier is None or not mount.get("subPath"):
            try:
                built = await build_files(downward, volume, find, issue_token, certificates)
                files = {
                    path: file if len(file.content) <= MAX_FILE_BYTES else File(b"\0") for path, file in built.items()
                }
            except VolumeError:
                pass
        if files is not None:
            size_bytes = sum(len(path) + len(file.content) for path, file in files.items())
            if total_bytes + size_bytes <= MAX_TOTAL_BYTES:
                total_bytes += size_bytes
                volumes[mount["mountPath"]] = files
    return volumes


def place_files(pod: api.Pod, container: api.Container, volumes: Volumes) -> Files:
    """Returns the files of `volumes` at their paths in the container."""
    mount_paths = [_absolute(mount["mountPath"]) for mount in container.get("volumeMounts") or ()]
    texts: dict[str, str] = {}
    executables, directories, has_secrets = set(), [], False
    for mount, volume in list_file_mounts(pod, container):
        if mount["mountPath"] not in volumes:
            continue
        root, sub_path = _absolute(mount["mountPath"]), mount.get("subPath") or "."
        inner_mounts = [path for path in mount_paths if path.startswith(f"{root}/")]  # They hide the files below them.
        if sub_path == "." and not inner_mounts:
            directories.append(f"{root}/")
        sources = (volume.get("projected") or {}).get("sources") or ()
        projects_secrets = any("secret" in source or "podCertificate" in source for source in sources)
        has_secrets = has_secrets or "secret" in volume or projects_secrets
        for name, file in volumes[mount["mountPath"]].items():
            relative_path = posixpath.relpath(f"/{name}", f"/{sub_path}")
            path = _absolute(f"{root}/{relative_path}")
            is_hidden = any(f"{path}/".startswith(f"{inner}/") for inner in inner_mounts)
            if is_hidden or relative_path.partition("/")[0] == "..":
                continue
            texts[path] = _decode(file)
            if file.mode & stat.S_IXOTH:
                executables.add(path)
    return Files(tuple(texts.items()), frozenset(executables), tuple(directories), has_secrets)


def _absolute(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))


def _decode(file: File) -> str:
    """Returns UNKNOWN for a binary file, and for one that only some users may read, because the user is unknown."""
    if b"\0" in file.content or not file.mode & stat.S_IROTH:
        return UNKNOWN
    try:
        return sys.intern(file.content.decode())  # The replicas of a workload share one copy.
    except UnicodeDecodeError:
        return UNKNOWN
