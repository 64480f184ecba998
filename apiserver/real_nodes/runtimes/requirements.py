"""The host binaries that real nodes need, and the Debian packages that contain them."""

from __future__ import annotations

import os
import shutil
import struct
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from apiserver.sandbox import kernel

_PROCESS = {"util-linux": ("unshare",), "nftables": ("nft",)}
BINARIES: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    "process": _PROCESS,
    "cri": {
        **_PROCESS,
        "containerd": ("containerd", "ctr", "containerd-shim-runc-v2"),
        "runc": ("runc",),
        "uidmap": ("newuidmap", "newgidmap"),
    },
}
"""The required binaries, by runtime and Debian package."""
SYSTEM_DIRS = "/usr/sbin:/sbin"
"""Directories with binaries that are often missing from the PATH of unprivileged users."""
PLUGIN_DIRS = ("/usr/lib/cni", "/opt/cni/bin")
"""The directories of the CNI plugins on Debian and on other distributions."""
_PLUGINS = ("bridge", "host-local", "loopback")
_PT_INTERP = 3


def search_path() -> str:
    """Returns the PATH in which the binaries for nodes are searched."""
    return f"{os.environ.get('PATH', os.defpath)}:{SYSTEM_DIRS}"


def missing_packages(runtime: str, path: str = "", plugin_dirs: Sequence[str] = PLUGIN_DIRS) -> list[str]:
    """Returns the Debian packages that the runtime "process" or "cri" needs, but that are not installed.

    Binaries are looked up in `path`, by default `search_path()`.
    """
    path = path or search_path()
    missing = [
        package
        for package, binaries in BINARIES[runtime].items()
        if any(shutil.which(binary, path=path) is None for binary in binaries)
    ]
    if runtime == "cri":
        missing += [] if find_cni_plugin_dir(plugin_dirs) else ["containernetworking-plugins"]
        missing += [] if find_busybox(path) else ["busybox-static"]
    return missing


def can_protect_files() -> bool:
    """Returns whether the host can protect its files from pods of the runtime "process", by Landlock or namespaces."""
    if kernel.can_restrict_writing():
        return True
    try:
        return subprocess.run(["unshare", "--map-root-user", "--mount", "true"], capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def find_cni_plugin_dir(directories: Sequence[str] = PLUGIN_DIRS) -> str | None:
    """Returns the directory of the CNI plugins, or None."""
    for directory in directories:
        if all(os.access(f"{directory}/{plugin}", os.X_OK) for plugin in _PLUGINS):
            return directory
    return None


def find_busybox(path: str = "") -> Path | None:
    """Finds a statically linked busybox, which runs in an otherwise empty image. `path` is as in `missing_packages`."""
    for directory in (path or search_path()).split(":"):
        file = shutil.which("busybox", path=directory)
        if file is not None and is_static(Path(file)):
            return Path(file)
    return None


def is_static(file: Path) -> bool:
    """Returns whether a file is a statically linked binary. Source of the layout: elf(5)."""
    with file.open("rb") as binary:
        header = binary.read(64)
        if len(header) < 64 or header[:4] != b"\x7fELF":
            return False
        is_64_bit, order = header[4] == 2, "<" if header[5] == 1 else ">"
        (start,) = struct.unpack_from(order + ("Q" if is_64_bit else "I"), header, 32 if is_64_bit else 28)
        size, count = struct.unpack_from(order + "HH", header, 54 if is_64_bit else 42)
        binary.seek(start)
        table = binary.read(size * count)
    segment_types = [struct.unpack_from(order + "I", table, offset)[0] for offset in range(0, len(table), size)]
    return _PT_INTERP not in segment_types
