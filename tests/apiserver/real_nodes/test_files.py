"""The file system of a node, and the extra mounts that connect it to the host."""

from __future__ import annotations

import os
import random
import stat
import sys
from contextlib import suppress
from pathlib import Path, PurePosixPath

import pytest

from apiserver import LocalCluster
from apiserver.cluster.runtimes import parse_extra_mounts
from apiserver.config import ExtraMount
from apiserver.nodes.node_files import PROVISIONED_VOLUMES, NodeFiles
from apiserver.nodes.runtime import DeviceNode, Mount
from tests.helpers.repetitions import slow_after

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="real nodes need Linux")


def make_node(directory: Path, *mounts: ExtraMount) -> NodeFiles:
    root = directory / "process/n1"
    root.mkdir(parents=True)
    files = NodeFiles(root, "n1", mounts)
    files.make_dirs()
    return files


def test_the_forms_of_an_extra_mount(tmp_path: Path, monkeypatch):
    (tmp_path / "src").mkdir()
    (tmp_path / "link").symlink_to("src")
    monkeypatch.chdir(tmp_path)
    source = str(tmp_path / "src")
    mounts = parse_extra_mounts(["src", "link:ro", "./src://a/b/", "src:/c:ro"], "process")
    assert mounts == (
        ExtraMount(source, source),
        ExtraMount(source, str(tmp_path / "link"), read_only=True),
        ExtraMount(source, "/a/b"),
        ExtraMount(source, "/c", read_only=True),
    )
    assert parse_extra_mounts([mount.argument for mount in mounts], "cri") == mounts


@pytest.mark.parametrize(
    ("mounts", "runtime", "message"),
    [
        (["/usr"], "simulated", "simulated nodes have no files"),
        (["/no/such/path:/a"], "process", 'the host has no file or directory "/no/such/path"'),
        (["/usr:readonly"], "process", "must be absolute"),
        (["/usr:/"], "process", 'below "/"'),
        (["/usr:/a/.."], "process", 'without ".."'),
        (["/usr:/a", "/etc:/a/"], "process", "/a has another mount"),
    ],
)
def test_an_invalid_extra_mount_is_rejected(mounts, runtime, message):
    with pytest.raises(ValueError, match=message):
        LocalCluster(runtime=runtime, extra_mounts=mounts)


@pytest.mark.integration
@pytest.mark.parametrize("seed", slow_after(3, range(10)))
def test_no_path_and_no_symlink_leads_to_other_files_of_the_host(tmp_path: Path, seed: int):
    """Pods create random symlinks wherever they can write. The kernel says where the resulting mounts would lead."""
    private, shared, sources = tmp_path / "private", tmp_path / "shared", tmp_path / "sources"
    for directory in (private, shared, sources):
        directory.mkdir()
    files = make_node(
        tmp_path,
        ExtraMount(str(shared), "/shared"),
        ExtraMount(str(shared / "a"), "/b/inner"),
        ExtraMount(str(sources), "/sources", read_only=True),
        ExtraMount(str(private), "/private", node="n2"),
    )
    writable = [tmp_path / "process/n1/files", files.drivers, shared]
    names = ["a", "b", "..", "../..", "cdi", "inner", "private", "shared", "sources", "var/lib/kubelet", str(private)]
    generator = random.Random(seed)

    def draw_path() -> str:
        return "/".join(generator.choices(names, k=generator.randint(1, 3)))

    for directory in writable:
        for name in generator.sample(["a", "b", "cdi"], 2):
            (directory / name).symlink_to(generator.choice(["", "/"]) + draw_path())
    mounts: list[Mount] = []
    for _ in range(100):
        with suppress(OSError):  # the pod is rejected
            path = files.resolve(draw_path())
            files.create(path, "directory")
            path = files.resolve_sub_path(path, generator.choice(["", draw_path()]))
            built = files.build_mounts(path, Mount("", "/volume"))
            mounts += [mount for mount in built if not Path(mount.host_path, mount.sub_path).is_symlink()]
    assert mounts
    for mount in mounts:
        reached = Path(mount.host_path, mount.sub_path).resolve()
        allowed = [*writable, sources] if mount.read_only else writable
        assert Path(mount.host_path) in allowed, "a runtime follows symlinks in host_path, but not in sub_path"
        assert any(reached.is_relative_to(directory) for directory in allowed)
    assert os.listdir(private) == os.listdir(sources) == []


def test_a_symlink_is_resolved_as_on_the_node_and_a_sub_path_stays_in_its_volume(tmp_path: Path):
    files = make_node(tmp_path)
    volume = PurePosixPath("/data")
    files.create(volume, "directory")
    for name, target in {"absolute": "/data/v1", "out": "../../../etc", "loop": "loop"}.items():
        (tmp_path / "process/n1/files/data" / name).symlink_to(target)
    assert files.resolve_sub_path(volume, "absolute/new") == volume / "v1/new"
    assert files.resolve("/data/out/passwd") == PurePosixPath("/etc/passwd")
    with pytest.raises(PermissionError, match="escapes its volume"):
        files.resolve_sub_path(volume, "out")
    with pytest.raises(OSError, match="Too many levels"):
        files.resolve("/data/loop")


def test_a_node_has_the_usual_directories_but_no_terminal_of_the_user(tmp_path: Path):
    files = make_node(tmp_path)
    assert files.read_mode(PurePosixPath("/tmp")) == stat.S_IFDIR | 0o1777
    assert files.read_mode(PurePosixPath("/var/log")) == stat.S_IFDIR | 0o755
    terminal = os.openpty()
    try:
        os.fchmod(terminal[1], 0o620)
        assert files.read_mode(PurePosixPath(os.ttyname(terminal[1]))) is None
    finally:
        for descriptor in terminal:
            os.close(descriptor)


def test_a_driver_reaches_no_more_of_the_host_than_a_volume(tmp_path: Path):
    (tmp_path / "file").touch()
    files = make_node(tmp_path, ExtraMount("/usr", "/opt/gpu", read_only=True))
    (files.drivers / "fake").touch()
    devices = [DeviceNode("/dev/null", "/dev/gpu0"), DeviceNode(str(files.drivers / "fake"), "/dev/gpu1")]
    assert files.locate_driver_mounts([Mount("/opt/gpu/lib", "/lib/gpu")], devices) == (
        [Mount("/usr", "/lib/gpu", True, sub_path="lib"), Mount(str(files.drivers), "/dev/gpu1", sub_path="fake")],
        [DeviceNode("/dev/null", "/dev/gpu0")],
    )
    with pytest.raises(FileNotFoundError, match="--extra-mount"):
        files.locate_driver_mounts([Mount(str(tmp_path / "file"), "/file")], [])
    with pytest.raises(FileNotFoundError, match="--extra-mount"):
        files.locate_driver_mounts([], [DeviceNode(str(tmp_path / "file"), "/dev/gpu0")])


@pytest.mark.parametrize(
    ("name", "path", "is_shared"),
    [
        ("pvc-1", f"process/{PROVISIONED_VOLUMES}/pvc-1", True),
        ("pvc-2", f"process/{PROVISIONED_VOLUMES}/pvc-2", True),  # retained, and bound to a new PVC
        ("pvc-1", f"other-process/{PROVISIONED_VOLUMES}/pvc-1", True),
        ("pvc-2", f"other-process/{PROVISIONED_VOLUMES}/pvc-2", False),  # it may belong to another cluster
        ("copy", f"process/{PROVISIONED_VOLUMES}/pvc-1", False),
        ("pvc-1", f"home/user/{PROVISIONED_VOLUMES}/pvc-1", False),
        ("pvc-1", f"../{PROVISIONED_VOLUMES}/pvc-1", False),
    ],
)
def test_only_the_directories_of_provisioners_are_shared(tmp_path: Path, name: str, path: str, is_shared: bool):
    files = make_node(tmp_path / "temporary")
    directory = tmp_path / "temporary" / path
    directory.mkdir(parents=True)
    assert files.find_provisioned_dir(name, str(directory), claim_uid="1") == (directory if is_shared else None)
