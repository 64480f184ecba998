"""The file system of one node, in which hostPath volumes, local volumes and the mounts of device drivers are looked up.

Manifests treat a node as a machine that is thrown away. So its paths are not those of the host:

    path on the node                     where it is on the host
    /                                    ROOT/files, which starts empty
    /etc/hosts, /etc/ssl/certs, …        in ROOT/files, written when a pod first needs them (standard_files.py)
    /var/lib/kubelet                     ROOT/drivers: the kubelet's sockets, but not the Secrets of its pods
    /etc/cdi, /run/cdi, /var/run/cdi     ROOT/drivers/cdi
    /dev/null, /dev/fuse, …              the host's character devices that every user may read and write
    the node path of an extra mount      its host path

If the cluster has a data directory, `files` is there instead of in ROOT, so that it outlasts the process of the nodes.

Pods can create symlinks in these directories at any time. A symlink is therefore resolved as the node would resolve it:
an absolute target starts at the node's root directory, and ".." ends there. The result is a `Location`, which is opened
without following symlinks (sandbox/safe_open.py).
"""

from __future__ import annotations

import asyncio
import errno
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import Literal, NamedTuple

from apiserver.config import ExtraMount
from apiserver.nodes.runtime import DeviceNode, Mount
from apiserver.nodes.standard_files import HOSTS, MAX_FILE_BYTES, STANDARD_PATHS, Entry, StandardFiles
from apiserver.sandbox.safe_open import ESCAPES_VOLUME, MAX_LINKS, open_beneath, path_of
from kvcluster.support.timing import unpatched

DRIVERS = "drivers"
"""The directory for drivers, inside the kubelet's root directory."""
CDI = "cdi"
"""The directory for CDI specs, inside the directory for drivers."""
DIR_ANNOTATION = "nodes.kvcluster/kubelet-directory"
"""The Node annotation with the directory for drivers. It is meant for drivers that do not run in a pod."""
PROVISIONED_VOLUMES = "_volumes"
"""The directory with the provisioned volumes, beside the directories of the nodes. No node can have this name."""

_ROOT = PurePosixPath("/")
_KUBELET_DIR = "/var/lib/kubelet"
_CDI_DIRS = ("/etc/cdi", "/run/cdi", "/var/run/cdi")
_STANDARD_DIRS = {
    **dict.fromkeys(("/dev", "/etc", "/home", "/media", "/mnt", "/opt", "/proc", "/root", "/run", "/srv", "/sys"), 0o755),
    **dict.fromkeys(("/usr", "/var", "/var/cache", "/var/lib", "/var/log", "/var/run"), 0o755),
    **dict.fromkeys(("/tmp", "/var/tmp"), 0o1777),
}  # fmt: skip
"""The modes of the directories that every Linux machine has, so that manifests expect them with `type: Directory`."""
_WORLD_ACCESS = stat.S_IROTH | stat.S_IWOTH


class Location(NamedTuple):
    """Where a path of the node is on the host.

    Attributes:
        base: A host path that no pod can replace.
        relative: A path under `base`. Pods can change it, so no symlink in it may be followed.
        read_only: Whether pods may only read it.
    """

    base: str
    relative: str = ""
    read_only: bool = False

    def join(self, relative: PurePosixPath) -> Location:
        """Returns the location of a path under this one."""
        return self._replace(relative="/".join(PurePosixPath(self.relative, relative).parts))

    def read_mode(self) -> int | None:
        """Returns the file's type and permissions (st_mode), or None if it does not exist. Raises OSError."""
        try:
            with open_beneath(self.base, self.relative) as descriptor:
                return os.fstat(descriptor).st_mode
        except FileNotFoundError, NotADirectoryError:
            return None

    def read_bytes(self) -> bytes:
        """Returns the content of a regular file. Raises OSError."""
        with self._open_file() as path, open(path, "rb") as file:
            content = file.read(MAX_FILE_BYTES + 1)
        if len(content) > MAX_FILE_BYTES:
            raise OSError(errno.EFBIG, os.strerror(errno.EFBIG), self.relative)
        return content

    def overwrite(self, content: bytes) -> None:
        """Replaces the content of a regular file. Raises OSError."""
        with self._open_file() as path, open(path, "wb") as file:
            file.write(content)

    @contextmanager
    def _open_file(self) -> Iterator[str]:
        with open_beneath(self.base, self.relative) as descriptor:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):  # A pipe would block the kubelet.
                raise OSError(errno.EINVAL, "not a regular file", self.relative)
            yield path_of(descriptor)

    def read_link(self) -> str | None:
        """Returns the target if this is a symlink, and None otherwise."""
        if not self.relative:
            return None
        directory, name = os.path.split(self.relative)
        try:
            with open_beneath(self.base, directory) as parent:
                return os.readlink(name, dir_fd=parent)
        except OSError:  # It is not a symlink, or is missing. Any other error occurs again when the path is opened.
            return None


class NodeFiles:
    """The file system of one node. All methods that take a path of the node may raise OSError.

    Args:
        root: The kubelet's root directory.
        node: The name of the node.
        extra_mounts: The mounts of all nodes, because a pod on another node may be able to change their host paths.
        standard_files: The content of /etc/hosts and the like. The default is that of a node without a network.

    Attributes:
        drivers: The host directory that the node has at /var/lib/kubelet.
    """

    def __init__(
        self,
        root: Path,
        node: str,
        extra_mounts: Sequence[ExtraMount] = (),
        standard_files: StandardFiles | None = None,
        *,
        storage: Path | None = None,
    ) -> None:
        self._is_kept = storage is not None
        storage = storage or root
        self._standard_files = standard_files or StandardFiles(node)
        # It has a directory for each standard path that was written, so that what pods delete stays deleted.
        self._written = storage / "standard-files"
        self._preparing = asyncio.Lock()
        self.drivers = root / DRIVERS
        self._files = storage / "files"
        self._provisioned = storage.parent / PROVISIONED_VOLUMES
        self._extra_mounts = {
            PurePosixPath(mount.node_path): _locate_extra_mount(mount, extra_mounts)
            for mount in extra_mounts
            if mount.node in ("", node)
        }
        drivers = Location(str(self.drivers))
        self._mounts = {
            _ROOT: Location(str(self._files)),
            PurePosixPath(_KUBELET_DIR): drivers,
            PurePosixPath(self.drivers): drivers,  # as a driver that runs on the host names it; see DIR_ANNOTATION
            **{PurePosixPath(path): drivers._replace(relative=CDI) for path in _CDI_DIRS},
            **self._extra_mounts,
        }

    def make_dirs(self) -> None:
        """Creates the node's directories on the host, unless an earlier kubelet has done so."""
        self._files.parent.mkdir(mode=0o700, exist_ok=True)
        for directory in (self._files, self.drivers):
            directory.mkdir(mode=0o755, exist_ok=True)

    def update_address(self) -> None:
        """Writes the node's address into its /etc/hosts, because a node gets another address when it restarts."""
        hosts = self._mounts[_ROOT].join(HOSTS.relative_to(_ROOT))
        with suppress(OSError):  # No pod has needed the file yet, or a pod has replaced it with something else.
            content = hosts.read_bytes()
            updated = self._standard_files.update_hosts(content)
            if updated != content:
                hosts.overwrite(updated)

    def read_hosts(self) -> str:
        """Returns the node's /etc/hosts, or the generated content if a pod or an extra mount has removed the file."""
        try:
            content = self.locate(self.resolve(HOSTS)).read_bytes()
        except FileNotFoundError:
            content = self._standard_files.build_hosts()
        return content.decode(errors="replace")

    async def prepare(self, path: str) -> None:
        """Writes the standard files at, above and below a path, and lets other tasks run between two files.

        Call it before `resolve` and `read_mode`. They write what is still missing at once, which blocks the event loop for
        half a second in the case of the time zones. A thread could still be writing when the node's directory is removed.
        """
        wanted = _ROOT / path.lstrip("/")
        for standard_path in STANDARD_PATHS:
            if standard_path.is_relative_to(wanted) or wanted.is_relative_to(standard_path):
                async with self._preparing:
                    for _ in self._write_in_steps(standard_path):
                        await unpatched.sleep(0)

    def _write_standard_path(self, path: PurePosixPath) -> None:
        for _ in self._write_in_steps(path):
            pass

    def _write_in_steps(self, path: PurePosixPath) -> Iterator[None]:
        """Writes one of STANDARD_PATHS, unless that was done before or an extra mount covers it. Yields after each entry."""
        record = self._written / path.relative_to(_ROOT)
        if record.exists() or self.locate(path).base != str(self._files):
            return
        mounts_below = [mount_point for mount_point in self._mounts if mount_point.is_relative_to(path)]
        for entry in self._standard_files.read_entries(path):
            if entry.path == path:
                self.create(path.parent, "directory", 0o755)
            is_dir = entry.content is None and entry.target is None
            is_covered = any(entry.path.is_relative_to(mount_point) for mount_point in mounts_below)
            is_in_the_way = not is_dir and any(mount_point.is_relative_to(entry.path) for mount_point in mounts_below)
            if not is_covered and not is_in_the_way:
                self._write_entry(entry)
            yield
            if record.exists():  # Another caller has written the rest, and pods may have changed it since.
                return
        record.mkdir(parents=True)

    def _write_entry(self, entry: Entry) -> None:
        location = Location(str(self._files), str(entry.path).lstrip("/"))
        if entry.target is not None:
            # The symlink exists if an earlier attempt failed halfway, for example on a full disk.
            with open_beneath(location.base, str(entry.path.parent)) as parent, suppress(FileExistsError):
                os.symlink(entry.target, entry.path.name, dir_fd=parent)
        elif entry.content is not None:
            with open_beneath(location.base, location.relative, make="file", mode=0o644):
                location.overwrite(entry.content)
        else:
            self.create(entry.path, "directory", 0o755)

    def list_extra_mounts(self) -> list[PurePosixPath]:
        """Returns the paths of the node at which it has files of the host."""
        return list(self._extra_mounts)

    def resolve(self, path: str | PurePosixPath) -> PurePosixPath:
        """Returns the absolute path on the node without symlinks and "..". Its last components may be missing."""
        resolved = _ROOT
        links = 0
        names = str(path).split("/")[::-1]
        while names:
            name = names.pop()
            if name == "..":
                resolved = resolved.parent
                continue
            if name in ("", "."):
                continue
            if resolved / name in STANDARD_PATHS:  # The rest of the path may lead through its symlinks.
                self._write_standard_path(resolved / name)
            target = None if self._leads_to_mount(resolved / name) else self.locate(resolved / name).read_link()
            if target is None:
                resolved /= name
                continue
            links += 1
            if links > MAX_LINKS:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))
            if target.startswith("/"):
                resolved = _ROOT
            names += target.split("/")[::-1]
        return resolved

    def _leads_to_mount(self, path: PurePosixPath) -> bool:
        """Whether the path is a mount point or a directory above one. No symlink can take the place of those."""
        return any(mount_point.is_relative_to(path) for mount_point in self._mounts)

    def locate(self, path: PurePosixPath) -> Location:
        """Returns where a resolved path is on the host."""
        mount_point = next(parent for parent in (path, *path.parents) if parent in self._mounts)
        if mount_point == _ROOT and _is_public_device(str(path)):
            return Location(str(path))
        return self._mounts[mount_point].join(path.relative_to(mount_point))

    def read_mode(self, path: PurePosixPath) -> int | None:
        """Returns the st_mode of a resolved path, or None if it does not exist.

        The files and directories that a node has from its start are created when they, or for the standard files a
        directory above them, are first asked for.
        """
        for standard_path in STANDARD_PATHS:
            if standard_path.is_relative_to(path):
                self._write_standard_path(standard_path)
        location = self.locate(path)
        is_expected = str(path) in _STANDARD_DIRS or self._leads_to_mount(path)
        if is_expected and location.base in (str(self._files), str(self.drivers)):
            self.create(path, "directory")
        return location.read_mode()

    def create(self, path: PurePosixPath, kind: Literal["directory", "file"], mode: int | None = None) -> None:
        """Creates a resolved path with its parents, unless it exists. `mode` is that of the new directories."""
        location = self.locate(path)
        if location.read_mode() is not None:
            return
        if location.read_only:
            raise OSError(errno.EROFS, os.strerror(errno.EROFS), str(path))
        if location.base == str(self._files):
            for directory in (*reversed(path.parents), path):
                if (standard_mode := _STANDARD_DIRS.get(str(directory))) is not None:
                    with open_beneath(location.base, str(directory), make="directory", mode=standard_mode):
                        pass
        with open_beneath(location.base, location.relative, make=kind, mode=mode):
            pass

    def resolve_sub_path(self, volume: PurePosixPath, sub_path: str) -> PurePosixPath:
        """Resolves the subPath of a volume. If it is missing, creates a directory with the mode of the volume."""
        path = self.resolve(f"{volume}/{sub_path}")
        if not path.is_relative_to(volume):
            raise PermissionError(errno.EPERM, ESCAPES_VOLUME, sub_path)
        if self.read_mode(path) is None:
            self.create(path, "directory", stat.S_IMODE(self.read_mode(volume) or 0o755))
        return path

    def build_mounts(self, path: PurePosixPath, wanted: Mount) -> list[Mount]:
        """Returns the mounts that show a resolved path in a container: its own, and those of the extra mounts below it.

        `wanted` has the path in the container and the options. Its host path is ignored.
        """
        locations = {path: self.locate(path)}
        for mount_point, location in sorted(self._extra_mounts.items()):
            if path in mount_point.parents:
                self._create_mount_point(mount_point, is_dir=stat.S_ISDIR(location.read_mode() or 0))
                locations[mount_point] = location
        return [
            wanted._replace(
                host_path=location.base,
                sub_path=location.relative,
                container_path=str(wanted.container_path / node_path.relative_to(path)),
                read_only=wanted.read_only or location.read_only,
            )
            for node_path, location in locations.items()
        ]

    def _create_mount_point(self, path: PurePosixPath, *, is_dir: bool) -> None:
        """Creates what an extra mount covers, which the runtime cannot do inside a volume that it has mounted read-only."""
        covered = self.locate(path.parent).join(PurePosixPath(path.name))
        if not covered.read_only:
            self.create(path.parent, "directory")
            with open_beneath(covered.base, covered.relative, make="directory" if is_dir else "file"):
                pass

    def locate_driver_mounts(
        self, mounts: Sequence[Mount], devices: Sequence[DeviceNode]
    ) -> tuple[list[Mount], list[DeviceNode]]:
        """Translates the mounts and device nodes that a driver requests for a container from the node to the host.

        Any pod with a hostPath volume can act as a driver, so drivers reach no more of the host than volumes do.
        """
        located_mounts, located_devices = [], []
        for mount in mounts:
            located_mounts += self.build_mounts(self._resolve_existing(mount.host_path), mount)
        for device in devices:
            path = self._resolve_existing(device.host_path)
            location = self.locate(path)
            host_path = PurePosixPath(location.base, location.relative)
            if _is_host_device(location) and not location.read_only:
                located_devices.append(device._replace(host_path=str(host_path)))
            else:  # Runtimes follow symlinks in the path of a device, and a pod could replace this file with one.
                mount = Mount("", device.container_path, read_only="w" not in device.permissions)
                located_mounts += self.build_mounts(path, mount)
        return located_mounts, located_devices

    def _resolve_existing(self, path: str) -> PurePosixPath:
        resolved = self.resolve(path)
        if self.read_mode(resolved) is None:
            raise FileNotFoundError(errno.ENOENT, "not found on the node; --extra-mount maps a path of the host", path)
        return resolved

    def find_provisioned_dir(self, name: str, path: str, claim_uid: str) -> Path | None:
        """Returns the directory that the provisioner has created for a PersistentVolume, which all nodes share.

        Users can write any name, annotation and path into a PersistentVolume. So the evidence is the directory itself: it
        has the volume's name, and is in a place where only a provisioner creates directories.

        Args:
            name: The name of the PersistentVolume.
            path: Its hostPath.
            claim_uid: The UID of the PVC that it is bound to.

        Returns:
            None if the volume is a user's, whose path is one of the node.
        """
        directory = Path(path)
        if directory.name != name or ".." in directory.parts:
            return None
        if self._is_kept and directory.parent.name == PROVISIONED_VOLUMES and (self._provisioned / name).is_dir():
            return self._provisioned / name  # the user may have moved or copied the data directory
        is_own = directory.parent == self._provisioned
        # Each `apiserver nodes` has a provisioner, in another temporary directory. The API server chooses the UID of a
        # PVC, so a name with that UID shows that the directory belongs to this cluster.
        is_from_other_process = (
            name == f"pvc-{claim_uid}"
            and directory.parent.name == PROVISIONED_VOLUMES
            and directory.parent.parent.parent == self._provisioned.parent.parent
        )
        if (is_own or is_from_other_process) and directory.is_dir():
            return directory
        return None


def _locate_extra_mount(mount: ExtraMount, all_mounts: Sequence[ExtraMount]) -> Location:
    """Returns the location of an extra mount. If it is inside a writable one, pods can replace it with a symlink."""
    path = PurePosixPath(mount.host_path)
    writable = [other.host_path for other in all_mounts if not other.read_only and path.is_relative_to(other.host_path)]
    base = min(writable, key=len, default=mount.host_path)
    return Location(base, read_only=mount.read_only).join(path.relative_to(base))


def _is_in_device_dir(path: str) -> bool:
    """Whether a host path is below /dev, where only the kernel and root create files, except in /dev/shm."""
    return path.startswith("/dev/") and not path.startswith("/dev/shm/")


def _is_public_device(path: str) -> bool:
    """Whether the host has a character device at this path that every user may read and write.

    Such a device gives no access to what belongs to one user, as a disk or a terminal does.
    """
    if not _is_in_device_dir(path) or os.path.realpath(path) != path:
        return False
    try:
        mode = os.lstat(path).st_mode
    except OSError:
        return False
    return stat.S_ISCHR(mode) and mode & _WORLD_ACCESS == _WORLD_ACCESS


def _is_host_device(location: Location) -> bool:
    mode = location.read_mode() or 0
    is_device = stat.S_ISCHR(mode) or stat.S_ISBLK(mode)
    return is_device and _is_in_device_dir(os.path.join(location.base, location.relative))
