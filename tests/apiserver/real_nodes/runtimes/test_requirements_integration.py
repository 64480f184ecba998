"""Binaries that are missing on the host are reported at once, with their packages, before anything starts."""

from __future__ import annotations

import shutil
import struct
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.real_nodes.policies import find_obstacle
from apiserver.real_nodes.runtimes import requirements
from apiserver.real_nodes.runtimes.node_network import BareNode, open_node
from apiserver.sandbox import kernel

LOADED, INTERPRETER = 1, 3
"""ELF segment types. The second one names a dynamic linker."""
BINARIES = ("unshare", "nft", "containerd", "ctr", "containerd-shim-runc-v2", "runc", "newuidmap", "newgidmap")


def write_binary(file: Path, *segments: int) -> None:
    """Writes the header of a 64-bit ELF binary."""
    head = b"\x7fELF\2\1\1".ljust(16, b"\0")
    numbers = struct.pack("<HHIQQQIHHHHHH", 2, 62, 1, 0, 64, 0, 0, 64, 56, len(segments), 0, 0, 0)
    file.write_bytes(head + numbers + b"".join(struct.pack("<I52x", kind) for kind in segments))
    file.chmod(0o755)


def missing(directory: Path) -> str:
    """Returns the missing packages, given that all binaries and CNI plugins of the host are in this directory."""
    return " ".join(requirements.missing_packages("cri", str(directory), [str(directory)]))


def test_all_missing_packages_are_named_at_once(tmp_path):
    assert missing(tmp_path) == "util-linux nftables containerd runc uidmap containernetworking-plugins busybox-static"
    for name in BINARIES:
        write_binary(tmp_path / name, LOADED)
    (tmp_path / "runc").unlink()
    assert missing(tmp_path) == "runc containernetworking-plugins busybox-static"


def test_a_busybox_that_needs_libraries_is_not_enough(tmp_path):
    """It could not run in an image that contains nothing else."""
    for name in (*BINARIES, "bridge", "host-local", "loopback"):
        write_binary(tmp_path / name, LOADED)
    write_binary(tmp_path / "busybox", LOADED, INTERPRETER)
    assert missing(tmp_path) == "busybox-static"
    write_binary(tmp_path / "busybox", LOADED)
    assert missing(tmp_path) == ""


@pytest.fixture
def binaries(tmp_path, monkeypatch) -> Path:
    """The only directory in PATH. It is empty."""
    monkeypatch.setenv("PATH", str(tmp_path))
    return tmp_path


def test_a_cluster_names_the_missing_packages_before_it_starts(binaries):
    packages = "apt-get install util-linux .*; to build images, also buildah"
    with pytest.raises(ValueError, match=f"the runtime cri needs binaries that are not installed: {packages}"):
        LocalCluster(nodes=1, runtime="cri")


@pytest.mark.parametrize("runtime", ["process", "cri"])
def test_other_systems_are_referred_to_simulated_nodes(monkeypatch, runtime):
    monkeypatch.setattr("sys.platform", "darwin")
    with pytest.raises(
        ValueError, match=f"the runtime {runtime} needs Linux; the default runtime, simulated, does not"
    ):
        LocalCluster(nodes=1, runtime=runtime)


def test_host_binaries_are_recognized():
    shell = shutil.which("sh")
    assert shell is not None and not requirements.is_static(Path(shell))
    assert not requirements.is_static(Path(__file__))


def test_a_host_that_cannot_protect_its_files_rejects_the_process_runtime(binaries, monkeypatch):
    monkeypatch.setattr(kernel, "can_restrict_writing", lambda: False)
    (binaries / "unshare").write_text("#!/bin/sh\nexit 1\n")
    (binaries / "unshare").chmod(0o755)
    with pytest.raises(ValueError, match="pods could change your files: this host does not allow namespaces"):
        LocalCluster(nodes=1, runtime="process")


async def test_processes_run_as_pods_without_nftables_but_have_no_services(binaries, monkeypatch):
    monkeypatch.setattr(requirements, "SYSTEM_DIRS", "")
    (binaries / "unshare").symlink_to("/usr/bin/unshare")
    node = await open_node()
    await node.close()
    if isinstance(node, BareNode):
        pytest.skip(node.limitations)
    install = "apt-get install nftables"
    assert node.limitations == f"Services have no addresses, and pods cannot reach other networks: {install}"
    assert "nftables" in find_obstacle(node)
