"""Runs the tests of real images with the containerd and runc of several Debian releases: `make real-images`.

It needs root on Debian, with patchelf and the packages that .ci/run installs. The tests then run as root and as an ordinary
user. The other releases are only unpacked, into a temporary directory. Arguments replace the selection of tests.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from apiserver.real_nodes.runtimes.requirements import missing_packages

RELEASES = os.environ.get("RELEASES", "bookworm trixie sid").split()
"""The default ones have containerd 1.6, 1.7 and 2."""
BINARIES = ("containerd", "containerd-shim-runc-v2", "ctr", "runc")
TESTS = [
    "tests/apiserver/real_nodes",
    "-k",
    "(cri and not script) or containerd or nodes_kind or nodes_containers or unusable_host",
]
ROOTLESS_TESTS = ["tests/apiserver/real_nodes", "-k", "ordinary and (cri or nodes_kind)"]
ONLY_CGROUP_V2 = (
    "mount --bind /sys/fs/cgroup/unified /mnt; umount --recursive /sys/fs/cgroup; mount --move /mnt /sys/fs/cgroup"
)
"""Hides cgroup v1 on a host that has both versions. The controllers stay with v1, so root cannot run containers then."""


def find_mirror() -> str:
    """Returns the URL from which this host gets Debian's packages."""
    command = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]
    mirrors = subprocess.check_output(command, text=True).split()
    if not mirrors:
        sys.exit("apt knows no mirror of Debian; run `apt-get update`")
    return mirrors[0]


def unpack(release: str, directory: Path) -> Path:
    """Unpacks containerd and runc into an empty directory. Returns the directory with the binaries."""
    # apt verifies the packages. With these options, it leaves the host's own lists alone.
    (directory / "lists").mkdir()
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    (directory / "sources.list").write_text(f"deb [signed-by={keyring}] {find_mirror()} {release} main\n")
    options = {
        "Dir::Etc::SourceList": directory / "sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": directory / "lists",
        "Dir::State::Status": os.devnull,
        "Dir::Cache": directory,
        "APT::Sandbox::User": "root",  # the owner of the directory
    }
    apt = ["apt-get", "-qq", *(f"--option={name}={value}" for name, value in options.items())]
    subprocess.run([*apt, "update"], check=True)
    subprocess.run([*apt, "download", "containerd", "runc", "libc6", "libseccomp2"], cwd=directory, check=True)
    files = directory / "files"
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg", "--extract", package, files], check=True)

    binaries = directory / "bin"
    binaries.mkdir()
    for name in BINARIES:
        shutil.copy(next(files.glob(f"usr/*bin/{name}")), binaries)

    # A newer runc needs the C library of its release. It executes itself again, so a script cannot choose the loader.
    libraries = next(files.rglob("libc.so.6")).parent
    loader = next(libraries.glob("ld-linux*"))
    subprocess.run(["patchelf", "--set-interpreter", loader, "--set-rpath", libraries, binaries / "runc"], check=True)
    return binaries


def main() -> int:
    if os.getuid() != 0:
        sys.exit("only root can run the tests as both users")
    missing = missing_packages("cri") + [
        name for name in ("patchelf", "podman", "docker-registry") if not shutil.which(name)
    ]
    if missing:  # the tests would be skipped
        sys.exit(f"packages are missing: apt-get install {' '.join(missing)}")

    pytest = [sys.executable, "-m", "pytest", "-m", "not third_party", "-rfEs"]
    commands = {"the host's cgroups": [*pytest, *(sys.argv[1:] or TESTS)]}
    if os.path.ismount("/sys/fs/cgroup/unified") and not sys.argv[1:]:
        in_namespace = ["unshare", "--mount", "sh", "-ec", f'{ONLY_CGROUP_V2}; exec "$@"', "sh"]
        commands["only cgroup v2"] = [*in_namespace, *pytest, *ROOTLESS_TESTS]

    failed = []
    for release in RELEASES:
        with tempfile.TemporaryDirectory(dir="/tmp") as directory:
            os.chmod(directory, 0o755)  # for the ordinary user
            environment = {**os.environ, "PATH": f"{unpack(release, Path(directory))}:{os.environ['PATH']}"}
            for binary in ("containerd", "runc"):
                subprocess.run([binary, "--version"], env=environment, check=True)
            for cgroups, command in commands.items():
                print(f"== {release}, with {cgroups}", flush=True)
                if subprocess.run(command, env=environment).returncode:
                    failed.append(f"{release}, with {cgroups}")
    for name in failed:
        print(f"failed: {name}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
