"""The root file system of a container: overlays of the host's files, a writable layer, and volumes.

    /usr /etc /var …   overlays: the host's directories can be read; changes go to a tmpfs layer, discarded with the container
    /dev /run /proc    new mounts
    /sys               the host's, but read-only, like the kernel settings in /proc
    private files      hidden: the files that kvcluster has written, such as kubeconfigs, and entries such as ~/.ssh
    the home directory a new directory, with a bind mount for each visible entry, so that later entries stay hidden
    volumes, files     mounted at their paths, whose missing directories are created in the layer
    /.host          the host's files, read-only. Paths that cannot be in an overlay are symlinks into it

So a container changes nothing on the host but its volumes. An unprivileged user can do all of this in a user namespace, in
about 5 ms.

An overlay does not show what is mounted inside its directory, and unprivileged users may not create one above such mounts.
So a directory that contains mounts is a new directory in the layer, with an overlay or a symlink for each name in it.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from apiserver.sandbox import kernel
from apiserver.sandbox.masked_paths import READ_ONLY_PATHS
from apiserver.sandbox.safe_open import make_dir, open_beneath, path_of

MEMORY_VOLUME = "memory-volume"
"""The mount source of the node's tmpfs volumes, which distinguishes them from the host's mounts."""
HOST_ROOT = "/.host"
"""Where a container finds the host's files read-only, also those that its volumes cover."""
_LAYERS = "/.layers"
_NEW_DIR, _NEW_FILE = _LAYERS + "/new-directory", _LAYERS + "/new-file"
"""The staging mount points for volumes, which no other workload can reach."""
OVERLAY = "overlay"
"""The mount source of the overlays."""
_COPY_BYTES = 1024 * 1024
_NEW = ("dev", "proc", "run", "sys")
_DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
_SYSTEM = (
    "/etc",
    "/home",
    "/opt",
    "/root",
    "/srv",
    "/tmp",
    "/usr",
    "/usr/local",
    "/var",
    "/var/cache",
    "/var/lib",
    "/var/log",
    "/var/tmp",
)
"""The host mounts that become overlays, as do those that contain the user's home directory.

All other mounts become symlinks, because an overlay would keep a file system in use when the host unmounts it.
"""
_DEPTH = 4
"""Directories with mounts become symlinks at this depth or deeper.

Each level adds overlays, and so time, to the start of every container.
"""
_MAX_ENTRIES = 200
"""In a directory with mounts and this many entries, all entries become symlinks, because each overlay takes 0.1 ms."""


class Volume(NamedTuple):
    """A host file or directory (`source`) and its path in the container (`target`). Both are absolute.

    `sub_path` is a path in the source. Other containers may replace it, so symlinks in it are not followed.
    With `is_copy`, what the container changes there goes to its layer, and not to the source.
    """

    source: str
    target: str
    read_only: bool = False
    sub_path: str = ""
    is_copy: bool = False


def change_root(
    volumes: list[Volume],
    files: dict[str, str],
    hidden: Sequence[str] = (),
    sealed: Mapping[str, Sequence[str]] = frozendict(),
    *,
    read_only: bool = False,
    layered: Sequence[str] = (),
    has_own_processes: bool = True,
) -> None:
    """Builds the container's root file system and pivots into it.

    Args:
        volumes: The volumes to mount.
        files: File contents by path, unless a volume hides the path.
        hidden: Host paths that are visible only in volumes. They need not exist.
        sealed: The host directories that show only these entries, and the volumes in them.
        read_only: Limits writes to the volumes and /dev.
        layered: Directories that exist and take changes, on whatever file system the host has them, like the home directory.
        has_own_processes: Whether the process has its own PID namespace. Otherwise it gets the host's /proc.
    """
    for volume in volumes:
        _check_permission(volume.source)
    volumes = [
        Volume(
            f"{HOST_ROOT}{os.path.realpath(v.source)}/{v.sub_path}".rstrip("/"),
            os.path.realpath(v.target),
            v.read_only,
            is_copy=v.is_copy,
        )
        for v in volumes
    ]
    hiding = tuple(volume.target + "/" for volume in volumes)
    files = {path: content for path, content in files.items() if not (os.path.realpath(path) + "/").startswith(hiding)}
    file_volumes = [Volume(f"{_LAYERS}/file{number}", os.path.realpath(path)) for number, path in enumerate(files)]
    mounts = sorted([*file_volumes, *volumes], key=lambda volume: volume.target)
    home = os.path.realpath(os.environ.get("HOME", "/"))
    hidden = [*dict.fromkeys(map(os.path.realpath, hidden))]
    layered = [*map(os.path.realpath, layered)]
    _start_new_root(has_own_processes=has_own_processes)
    for file, content in zip(file_volumes, files.values(), strict=True):
        with open(file.source, "w") as written:
            written.write(content)
    mounted = {
        mount.path.removeprefix(HOST_ROOT)
        for mount in kernel.read_mounts()
        if mount.path.startswith(HOST_ROOT + "/") and mount.source != MEMORY_VOLUME
    }
    view = _HostView(mounted, home, layered, mounts, [path for path in sealed if not os.path.lexists(HOST_ROOT + path)])
    for name in os.listdir(HOST_ROOT):
        if name not in _NEW:
            view.expose("/" + name)
    for path in hidden:
        if not view.try_delete(path):
            _mask_path(path, path)
    for volume in mounts:
        _mount(_copy(volume) if volume.is_copy else volume)
    _protect_host(view)
    for path in hidden:
        if os.path.lexists(HOST_ROOT + path):
            _mask_path(path, HOST_ROOT + path)
    sealed = _replace_missing_dirs(sealed)
    for path in layered:
        with suppress(OSError):  # the start of the process reports it
            os.makedirs(path, exist_ok=True)
    if read_only:  # before the bind mounts of `_seal`, which inherit that
        copies = [volume for volume in mounts if volume.is_copy]
        for path in (*view.overlays, *(volume.target for volume in (*file_volumes, *copies))):
            if not os.statvfs(path).f_flag & os.ST_RDONLY:
                kernel.make_read_only(path, 0)
    for path in sorted(sealed, reverse=True):  # inner directories first
        if not any((path + "/").startswith(volume.target + "/") for volume in mounts):
            below = [
                volume.target.removeprefix(path + "/") for volume in mounts if volume.target.startswith(path + "/")
            ]
            _seal(path, {*sealed[path], *(target.partition("/")[0] for target in below)}, read_only=read_only)
        _seal(HOST_ROOT + path, sealed[path], read_only=False)
    kernel.make_tree_read_only(HOST_ROOT, kernel.MS_NODEV)
    kernel.detach(_LAYERS)  # existing mounts of its contents remain
    os.rmdir(_LAYERS)
    if read_only:
        kernel.make_read_only("/", 0)


def mount_memory(directory: str, options: str, sub_path: str) -> str:
    """Mounts a tmpfs, unless already mounted. Creates `sub_path` in it, and returns the resolved sub-path."""
    root = os.path.realpath(directory)
    if not os.path.ismount(root):
        kernel.mount(MEMORY_VOLUME, root, "tmpfs", options=options)
    return make_dir(root, sub_path)


def _check_permission(path: str) -> None:
    """Raises OSError if this user may not use a device, so that the workload does not fail later with an unclear error."""
    mode = os.stat(path).st_mode
    if (stat.S_ISCHR(mode) or stat.S_ISBLK(mode)) and not os.access(path, os.R_OK):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)


def _start_new_root(*, has_own_processes: bool) -> None:
    """Creates an empty root directory. The host's files are at HOST_ROOT from now on.

    One tmpfs contains everything that the container writes, so that it can be measured.
    """
    os.unshare(os.CLONE_NEWNS)
    kernel.mount("container", "/tmp", "tmpfs", options="mode=755")
    for directory in ("/tmp/root", "/tmp/root" + HOST_ROOT, "/tmp/root" + _LAYERS, "/tmp/dev"):
        os.mkdir(directory)
    kernel.mount("/tmp/root", "/tmp/root", flags=kernel.MS_BIND)
    kernel.pivot_root("/tmp/root", HOST_ROOT)
    kernel.mount(HOST_ROOT + "/tmp", _LAYERS, flags=kernel.MS_MOVE)
    os.mkdir(_NEW_DIR)
    os.mknod(_NEW_FILE)
    _make_new_dirs(has_own_processes=has_own_processes)


def _make_new_dirs(*, has_own_processes: bool) -> None:
    for name in _NEW:
        os.mkdir("/" + name)
    if has_own_processes:
        kernel.mount("proc", "/proc", "proc")
    else:
        kernel.mount(HOST_ROOT + "/proc", "/proc", flags=kernel.MS_BIND | kernel.MS_REC)
    kernel.mount(_LAYERS + "/dev", "/dev", flags=kernel.MS_BIND)
    for name in ("dev/shm", "run/lock"):
        os.mkdir("/" + name)
        os.chmod("/" + name, 0o1777)
    os.mkdir("/dev/pts")
    # a private devpts instance
    kernel.mount("terminals", "/dev/pts", "devpts", options="newinstance,ptmxmode=0666,mode=620")
    os.symlink("pts/ptmx", "/dev/ptmx")
    for name in _DEVICES:
        _mount(Volume(f"{HOST_ROOT}/dev/{name}", f"/dev/{name}"))
    for name, target in (("fd", ""), ("stdin", "/0"), ("stdout", "/1"), ("stderr", "/2")):
        os.symlink("/proc/self/fd" + target, "/dev/" + name)
    for path in filter(os.path.exists, READ_ONLY_PATHS):
        _mount(Volume(path, path, read_only=True))
    _mount(Volume(HOST_ROOT + "/sys", "/sys", read_only=True))


def _protect_host(view: _HostView) -> None:
    """Covers paths under HOST_ROOT: the container's private directories replace the host's, and sockets are masked."""
    # A mount on a socket would keep its file system in use when the host unmounts it.
    sockets = {*view.hidden, *(path for path in _find_sockets() if view.stays_mounted(path) and _is_socket(path))}
    own = (*view.overlays, "/dev", "/proc", "/run")
    for path in own:
        # The kernel refuses to uncover what a container runtime has masked in the host's /proc.
        flags = kernel.MS_BIND | (kernel.MS_REC if path == "/proc" else 0)
        with suppress(FileNotFoundError):  # the host has just deleted it
            kernel.mount(path, HOST_ROOT + path, flags=flags)
    below_own = tuple(path + "/" for path in own)
    for path in sockets:
        if not path.startswith(below_own):
            with suppress(FileNotFoundError, NotADirectoryError, PermissionError):  # workloads cannot reach it either
                kernel.mount("/dev/null", HOST_ROOT + path, flags=kernel.MS_BIND)


def _mask_path(path: str, shown: str) -> None:
    """Masks a private path with an empty file or directory. `shown` is where the container sees it."""
    if os.path.realpath(shown) != shown:  # it is behind a symlink into HOST_ROOT, and is masked there
        return
    with suppress(FileNotFoundError, NotADirectoryError, PermissionError):  # workloads cannot reach it either
        source = "/dev/null"
        if os.path.isdir(shown):
            source = f"{_LAYERS}/private{len(os.listdir(_LAYERS))}"
            os.mkdir(source)
        elif path == shown and not os.path.lexists(path):  # the host may create it later
            os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600))
        kernel.mount(source, shown, flags=kernel.MS_BIND)


def _replace_missing_dirs(sealed: Mapping[str, Sequence[str]]) -> dict[str, Sequence[str]]:
    """Returns the sealed directories, with its parent in place of each that neither the host nor an overlay has."""
    existing = {}
    for path, names in sealed.items():
        if os.path.lexists(HOST_ROOT + path):
            existing[path] = names
        elif (parent := os.path.dirname(path)) not in sealed:
            with suppress(OSError):  # workloads cannot list it either
                existing[parent] = os.listdir(HOST_ROOT + parent)
    return existing


def _seal(directory: str, names: Collection[str], *, read_only: bool) -> None:
    """Covers a directory with a new one that has only these of its entries. An overlay would show what the host adds later."""
    if os.path.realpath(directory) != directory:  # it is behind a symlink into HOST_ROOT, and is sealed there
        return
    try:
        entries = [entry for entry in os.scandir(directory) if entry.name in names]
        mode = os.stat(directory).st_mode & 0o7777
    except FileNotFoundError, NotADirectoryError, PermissionError:  # workloads cannot reach it either
        return
    cover = f"{_LAYERS}/sealed{len(os.listdir(_LAYERS))}"
    os.mkdir(cover)
    for entry in entries:
        path = f"{cover}/{entry.name}"
        # The host has just deleted it, or it is a network drive that does not respond or that denies access.
        with suppress(OSError):
            if entry.is_symlink():
                os.symlink(os.readlink(entry.path), path)
                continue
            if entry.is_dir():
                os.mkdir(path)
            else:
                os.mknod(path)
            kernel.mount(entry.path, path, flags=kernel.MS_BIND | kernel.MS_REC)
    os.chmod(cover, mode)
    kernel.mount(cover, directory, flags=kernel.MS_BIND | kernel.MS_REC)
    if read_only:
        kernel.make_read_only(directory, 0)


def _find_sockets() -> set[str]:
    """Returns the paths to which the host's processes have bound unix sockets. Source of the format: proc_net(5).

    Each network namespace has its own table, but a socket with a path accepts connections from all namespaces.
    """
    tables: set[int] = set()
    paths: set[str] = set()
    with suppress(OSError):
        for process in filter(str.isdigit, os.listdir(HOST_ROOT + "/proc")):
            table = f"{HOST_ROOT}/proc/{process}/net/unix"
            with suppress(OSError):  # it has exited, or /proc hides the processes of other users
                if (inode := os.stat(table).st_ino) not in tables:
                    with open(table, errors="surrogateescape") as file:
                        paths.update(line[line.index(" /") + 1 :].rstrip("\n") for line in file if " /" in line)
                    tables.add(inode)
    return paths


def _is_socket(path: str) -> bool:
    """Whether the host has a socket at a path. A container may have bound that path in its own file system."""
    try:
        return stat.S_ISSOCK(os.stat(HOST_ROOT + path).st_mode)
    except OSError:
        return False


def _copy(volume: Volume) -> Volume:
    """Returns a volume with the same content in the layer. Without overlays, a directory is read-only instead."""
    directory = _make_layer()
    copy = directory + "/copy"
    if not os.path.isdir(volume.source):
        with open(volume.source, "rb") as source, open(copy, "wb") as written:
            while chunk := source.read(_COPY_BYTES):
                written.write(chunk)
        os.chmod(copy, os.stat(volume.source).st_mode & 0o777)
    elif not _mount_overlay(directory, volume.source, copy):
        return volume._replace(read_only=True)
    return volume._replace(source=copy)


def _make_layer() -> str:
    """Returns a new directory with what an overlay needs."""
    directory = f"{_LAYERS}/{len(os.listdir(_LAYERS))}"
    for name in ("upper", "work"):
        os.makedirs(f"{directory}/{name}", exist_ok=True)
    return directory


def _mount_overlay(layer: str, lower: str, path: str) -> bool:
    """Creates `path` as an overlay. Returns False if the kernel is too old, or the file system cannot be a lower layer."""
    os.chmod(layer + "/upper", os.stat(lower).st_mode & 0o7777)
    os.symlink(lower, layer + "/lower")  # the real path may contain mount option separators
    options = f"lowerdir={layer}/lower,upperdir={layer}/upper,workdir={layer}/work,userxattr"
    os.mkdir(path)
    try:
        kernel.mount(OVERLAY, path, "overlay", options=options)
        return True
    except OSError:
        os.rmdir(path)
        return False


def _mount(volume: Volume) -> None:
    """Mounts a volume without following symlinks, because other containers may change its directories meanwhile."""
    with open_beneath("/", volume.source) as source:
        is_dir = stat.S_ISDIR(os.fstat(source).st_mode)
        staging = _NEW_DIR if is_dir else _NEW_FILE
        kernel.mount(path_of(source), staging, flags=kernel.MS_BIND | kernel.MS_REC)
    if volume.read_only:
        kernel.make_tree_read_only(staging)
    with open_beneath("/", volume.target, make="directory" if is_dir else "file") as target:
        if not volume.read_only and os.statvfs(path_of(target)).f_flag & os.ST_RDONLY:
            kernel.mount(
                "", staging, flags=kernel.MS_PRIVATE | kernel.MS_REC
            )  # Private propagation distinguishes the volume from new host mounts.
        kernel.mount(staging, path_of(target), flags=kernel.MS_MOVE)


def _make_mount_point(volume: Volume, path: str) -> None:
    """Makes an empty directory, or an empty file if the volume is a file."""
    if os.path.isdir(volume.source):
        os.makedirs(path, exist_ok=True)
    elif not os.path.exists(path):
        os.makedirs(os.path.dirname(path), exist_ok=True)
        os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o644))


class _HostView:
    """Exposes the host's files at the same paths. `mounted` are the host's mount points; `volumes` are mounted later.

    `layered` is the argument of `change_root`. The `missing` directories are created if they are in an overlay.

    Attributes:
        overlays: The paths of the overlays.
        hidden: Sockets and pipes, which a workload could write to even on a read-only mount.
    """

    def __init__(
        self, mounted: set[str], home: str, layered: Sequence[str], volumes: list[Volume], missing: Sequence[str]
    ) -> None:
        self.overlays: list[str] = []
        self.hidden: list[str] = []
        self._mounted = mounted
        self._home = home
        self._volumes = volumes
        self._layered = layered
        self._missing = missing
        self._leading = {parent for path in (home, *layered) for parent in _list_ancestors(path)}
        self._used = {path for path in mounted if path in _SYSTEM or path in self._leading}

    def expose(self, path: str, depth: int = 1) -> None:
        source = HOST_ROOT + path
        if any(volume.target == path for volume in self._volumes):
            return
        contains_volumes = any(volume.target.startswith(path + "/") for volume in self._volumes)
        if path in self._mounted - self._used and not contains_volumes:
            os.symlink(source, path)  # no stat: a network file system may hang
        elif os.path.islink(source):
            os.symlink(os.readlink(source), path)
        elif stat.S_IFMT(os.lstat(source).st_mode) in (stat.S_IFSOCK, stat.S_IFIFO):
            self.hidden.append(path)
        elif not os.path.isdir(source):
            os.symlink(source, path)
        elif any(mount.startswith(path + "/") for mount in self._mounted):
            if contains_volumes or path in self._leading or depth < _DEPTH:
                self._expose_contents(path, depth)
            else:
                os.symlink(source, path)
        elif (depth <= _DEPTH or self._is_layered(path)) and self.stays_mounted(path) and self._add_overlay(path):
            self.overlays.append(path)
        elif path in self._layered and path not in (self._home, "/tmp") and not contains_volumes:
            _mount(
                Volume(source, path, read_only=True)
            )  # with symlinks, programs would find themselves at another path
        elif contains_volumes or path in self._leading or depth < _DEPTH:
            self._expose_contents(path, _DEPTH)
        else:
            os.symlink(source, path)

    def _is_layered(self, path: str) -> bool:
        """Returns whether a directory leads to one that must take changes, or is in one that the caller has named."""
        return path in self._leading or any(path.startswith(layered + "/") for layered in self._layered)

    def try_delete(self, path: str) -> bool:
        """Hides a file by deleting it in an overlay, which is faster than a mount. Returns whether that worked."""
        if any(path.startswith(overlay + "/") for overlay in self.overlays):
            with suppress(OSError):
                os.unlink(path)
                return True
        return False

    def stays_mounted(self, path: str) -> bool:
        """Returns whether the file system of a path stays mounted while the node runs."""
        while path and path not in self._mounted:
            path = path.rpartition("/")[0]
        return not path or path in self._used

    def _expose_contents(self, path: str, depth: int) -> None:
        os.mkdir(path)
        os.chmod(path, os.stat(HOST_ROOT + path).st_mode & 0o7777)
        try:
            names = os.listdir(HOST_ROOT + path)
        except PermissionError:
            return
        for name in names:
            with suppress(FileNotFoundError):  # the host has just deleted it
                self.expose(f"{path}/{name}", (depth if len(names) < _MAX_ENTRIES else _DEPTH) + 1)

    def _add_overlay(self, path: str) -> bool:
        """Mounts an overlay, and returns whether that has worked."""
        directory = _make_layer()
        # This user may not write to the host's directories. And the kernel would not copy up those of other users.
        for volume in self._volumes:
            if volume.target.startswith(path + "/") and not _fits(volume, HOST_ROOT + volume.target):
                _make_mount_point(volume, f"{directory}/upper{volume.target.removeprefix(path)}")
        for needed in (os.path.dirname(self._home), *self._layered, *self._missing):
            if needed.startswith(path + "/"):
                os.makedirs(f"{directory}/upper{needed.removeprefix(path)}", exist_ok=True)
        return _mount_overlay(directory, HOST_ROOT + path, path)


def _fits(volume: Volume, path: str) -> bool:
    """Returns whether a volume can be mounted at a path as it is."""
    return os.path.lexists(path) and os.path.isdir(path) == os.path.isdir(volume.source)


def _list_ancestors(path: str) -> list[str]:
    """Returns an absolute path with all directories above it, except the root."""
    names = path.split("/")
    return ["/".join(names[:count]) for count in range(2, len(names) + 1)]
