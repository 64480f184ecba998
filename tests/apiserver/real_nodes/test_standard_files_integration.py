"""The files that every node has, such as /etc/hosts and the CA certificates, and what they must not give to pods."""

from __future__ import annotations

import asyncio
import io
import os
import stat
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from zoneinfo import ZoneInfo

import pytest

from apiserver.config import ExtraMount
from apiserver.nodes.node_files import NodeFiles
from apiserver.nodes.pods import ClusterDns
from apiserver.nodes.runtime import Mount
from apiserver.nodes.standard_files import StandardFiles
from apiserver.real_nodes.kubelet.host_facts import read_node_info

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="real nodes need Linux")

CERTIFICATE = "-----BEGIN CERTIFICATE-----\ncHVibGlj\n-----END CERTIFICATE-----\n"
KEY = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n"
PRIVATE_CERTIFICATE = CERTIFICATE.replace("cHVibGlj", "secret")
HOST_FILES = {
    "etc/hosts": "192.0.2.1 secret",
    "etc/passwd": "secret",
    "etc/ssl/private/key.pem": KEY,
    "etc/ssl/certs/key.pem": KEY,
    "etc/ssl/certs/with-key.pem": KEY + CERTIFICATE,
    "etc/ssl/certs/unreadable.pem": PRIVATE_CERTIFICATE,
    "home/closed/ca.pem": PRIVATE_CERTIFICATE,
    "home/open/ca.pem": PRIVATE_CERTIFICATE,
    "opt/ca.crt": CERTIFICATE,
    "usr/lib/os-release": "ID=test\n",
    "usr/share/zoneinfo/Europe/Oslo": "TZif Oslo",
    "usr/share/zoneinfo/notes": "secret",
}
HOST_LINKS = {
    "etc/localtime": "../usr/share/zoneinfo/Europe/Oslo",
    "etc/os-release": "../usr/lib/os-release",
    "etc/ssl/certs/ca.pem": "../../../opt/ca.crt",
    "etc/ssl/certs/1234.0": "ca.pem",
    "etc/ssl/certs/to-key.pem": "../private/key.pem",
    "etc/ssl/certs/to-closed.pem": "../../../home/closed/ca.pem",
    "etc/ssl/certs/to-directory": "../../../home/open",
    "etc/ssl/certs/loop": "loop",
    "usr/share/zoneinfo/posix/Europe": "../Europe",
    "usr/share/zoneinfo/users": "../../../etc/passwd",
}


@pytest.fixture
def host() -> Iterator[Path]:
    """The root directory of a host. It is not in `tmp_path`, which other users cannot enter."""
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        root = Path(directory)
        for name in (*HOST_FILES, *HOST_LINKS):
            (root / name).parent.mkdir(parents=True, exist_ok=True)
        for name, content in HOST_FILES.items():
            (root / name).write_text(content)
        for path in (root, *root.rglob("*")):
            path.chmod(0o755)
        for name, target in HOST_LINKS.items():
            (root / name).symlink_to(target)
        (root / "etc/ssl/certs/unreadable.pem").chmod(0o600)
        (root / "home/closed").chmod(0o700)
        os.mkfifo(root / "etc/ssl/certs/pipe")
        yield root


def start_node(root: Path, host: Path, *mounts: ExtraMount, address: str = "10.244.255.1") -> NodeFiles:
    files = NodeFiles(root, "n1", mounts, StandardFiles("n1", address, ClusterDns(node_server="10.244.0.1"), host))
    files.make_dirs()
    files.update_address()
    return files


def mount(files: NodeFiles, path: str) -> Path:
    """Returns the host path that a hostPath volume shows."""
    resolved = files.resolve(path)
    assert files.read_mode(resolved) is not None
    first, *_ = files.build_mounts(resolved, Mount("", "/volume"))
    return Path(first.host_path, first.sub_path)


@pytest.mark.parametrize(
    "first", ["/", "/etc", "/etc/ssl", "/etc/ssl/certs/ca.pem", "/usr/share/zoneinfo/posix/Europe"]
)
def test_a_node_gets_only_the_public_files_of_the_host(tmp_path: Path, host: Path, first: str):
    files = start_node(tmp_path, host)
    mount(files, first)
    root = mount(files, "/")
    assert sorted(os.listdir(root / "etc")) == ["hosts", "localtime", "machine-id", "os-release", "resolv.conf", "ssl"]
    certificates = {path.name: path.read_text() for path in (root / "etc/ssl/certs").iterdir()}
    assert certificates == dict.fromkeys(["ca.pem", "1234.0", "with-key.pem"], CERTIFICATE)
    assert (root / "usr/share/zoneinfo/posix/Europe/Oslo").read_text() == "TZif Oslo"
    assert (root / "etc/localtime").read_text() == "TZif Oslo"
    assert (root / "etc/os-release").read_text() == "ID=test\n"
    assert "nameserver 10.244.0.1\n" in (root / "etc/resolv.conf").read_text()
    for path in root.rglob("*"):
        assert path.resolve().is_relative_to(root)
        assert path.is_dir() or "secret" not in path.read_text()


def test_files_are_written_when_they_are_needed_and_all_users_can_read_them(tmp_path: Path, host: Path):
    files = start_node(tmp_path, host)
    umask = os.umask(0o077)
    try:
        mount(files, "/tmp")
        assert os.listdir(tmp_path / "files") == ["tmp"]
        etc = mount(files, "/etc")
    finally:
        os.umask(umask)
    assert sorted(os.listdir(tmp_path / "files")) == ["etc", "tmp"]
    assert all(path.stat().st_mode & stat.S_IROTH for path in etc.rglob("*"))


@pytest.mark.parametrize("path", ["/", "/usr", "/usr/share/zoneinfo/Europe/Oslo"])
async def test_other_tasks_run_during_a_copy_and_keep_their_changes(tmp_path: Path, host: Path, path: str):
    files = start_node(tmp_path, host)
    europe = tmp_path / "files/usr/share/zoneinfo/Europe"
    preparing = asyncio.create_task(files.prepare(path))
    while not europe.exists() and not preparing.done():  # noqa: ASYNC110 - it looks between two steps of the copy
        await asyncio.sleep(0)
    assert os.listdir(europe) == []
    mount(files, "/usr/share/zoneinfo/Europe/Oslo").write_text("changed")
    await preparing
    assert (europe / "Oslo").read_text() == "changed"


@pytest.mark.parametrize("link", ["etc", "etc/hosts", "etc/ssl/certs", "etc/ssl/certs/ca.pem", "usr/share"])
def test_no_copy_is_written_through_a_symlink(tmp_path: Path, host: Path, link: str):
    files = start_node(tmp_path, host)
    (tmp_path / "user").mkdir()
    (tmp_path / "user/file").write_text("private")
    planted = tmp_path / "files" / link
    planted.parent.mkdir(parents=True, exist_ok=True)
    planted.symlink_to(tmp_path / ("user/file" if planted.name in ("hosts", "ca.pem") else "user"))
    with pytest.raises(OSError, match="is a symlink"):
        mount(files, "/")
    assert {path.name: path.read_text() for path in (tmp_path / "user").iterdir()} == {"file": "private"}


def test_a_host_without_the_files_gives_its_nodes_defaults(tmp_path: Path):
    files = start_node(tmp_path, tmp_path / "empty")
    assert ZoneInfo.from_file(io.BytesIO(mount(files, "/etc/localtime").read_bytes())).tzname(None) == "UTC"
    assert "ID=linux" in mount(files, "/etc/os-release").read_text()


def test_changes_and_the_machine_id_survive_a_restart_and_the_address_is_updated(tmp_path: Path, host: Path):
    etc = mount(start_node(tmp_path, host), "/etc")
    (etc / "hosts").write_text((etc / "hosts").read_text() + "192.0.2.5 registry\n")
    (etc / "localtime").unlink()

    files = start_node(tmp_path, host, address="10.244.255.2")

    assert files.read_hosts().endswith("\n10.244.255.2\tn1\n192.0.2.5 registry\n")
    assert files.read_mode(PurePosixPath("/etc/localtime")) is None
    machine_id = mount(files, "/etc/machine-id").read_text().strip()
    assert machine_id == read_node_info("n1", "")["machineID"] != read_node_info("n2", "")["machineID"]


def test_the_kubelet_follows_no_link_and_reads_no_pipe_at_the_hosts_file(tmp_path: Path, host: Path):
    hosts = mount(start_node(tmp_path, host), "/etc/hosts")
    (host / "etc/hosts").write_text("192.0.2.1\tn1\n")
    hosts.unlink()
    hosts.symlink_to(host / "etc/hosts")
    assert "192.0.2.1" not in start_node(tmp_path, host).read_hosts()
    assert (host / "etc/hosts").read_text() == "192.0.2.1\tn1\n"

    hosts.unlink()
    os.mkfifo(hosts)
    with pytest.raises(OSError, match="not a regular file"):
        start_node(tmp_path, host).read_hosts()


@pytest.mark.parametrize("node_path", ["/etc", "/etc/ssl/certs", "/etc/hosts", "/etc/ssl/certs/1234.0"])
def test_an_extra_mount_wins_and_is_not_written_to(tmp_path: Path, host: Path, node_path: str):
    (tmp_path / "directory").mkdir()
    (tmp_path / "file").write_text("192.0.2.1\tn1\n")
    source = tmp_path / ("directory" if node_path in ("/etc", "/etc/ssl/certs") else "file")
    files = start_node(tmp_path, host, ExtraMount(str(source), node_path))
    mount(files, "/")
    assert mount(files, node_path) == source
    assert os.listdir(tmp_path / "directory") == []
    assert (tmp_path / "file").read_text() == "192.0.2.1\tn1\n"
