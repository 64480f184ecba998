"""`make demo` runs the shop in examples/shop on real nodes, and stops all its processes."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from uuid import uuid4

import pytest

from apiserver.real_nodes.runtimes.requirements import missing_packages

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A copy of examples/shop with a unique name, which tells its processes from those of tests that run at the same time."""
    return shutil.copytree(ROOT / "examples/shop", tmp_path / f"shop-{uuid4()}")


def count_processes(shop: Path) -> int:
    """Counts the processes on the host that have the directory `services` of this shop mounted."""
    count = 0
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            count += f"{shop.name}/services /shop " in (process / "mountinfo").read_text()
    return count


@pytest.fixture
def settings(tmp_path: Path) -> dict[str, str]:
    """Environment variables with which buildah uses only this test's directory for images, and no registry.

    The driver vfs mounts nothing. A mount below a crowded /tmp would make /tmp read-only for the pods of other tests.
    """
    (tmp_path / "storage.conf").write_text(
        f'[storage]\ndriver = "vfs"\ngraphroot = "{tmp_path}/images"\nrunroot = "{tmp_path}/run"\n'
    )
    (tmp_path / "registries.conf").write_text('[[registry]]\nlocation = "docker.io"\nblocked = true\n')
    return {
        "CONTAINERS_STORAGE_CONF": str(tmp_path / "storage.conf"),
        "CONTAINERS_REGISTRIES_CONF": str(tmp_path / "registries.conf"),
        "DOCKER_HOST": f"unix://{tmp_path}/no-docker",
        "XDG_DATA_HOME": str(tmp_path / "data"),
    }


def run_demo(shop: Path, runtime: str, settings: dict[str, str], *, has_image: bool = False) -> str:
    """Runs the demo and returns its output. has_image: the shop's services are in an image, not in a mounted directory."""
    command, output, running = [sys.executable, "-u", str(shop / "demo.py"), runtime], "", 0
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        env={**os.environ, **settings},
    ) as demo:  # fmt: skip
        assert demo.stdout is not None
        for line in demo.stdout:
            output += line
            running = running or count_processes(shop)
    if "The demo cannot run here" in output:
        pytest.skip(output)
    assert demo.returncode == 0, output
    assert re.search("^Visits: [0-9]+ × version 1, [0-9]+ × version 2$", output, re.M), output
    assert "Orders that the shop still has: 1\n" in output
    assert (running > 0) == (not has_image), output
    assert count_processes(shop) == 0, f"processes of the shop still run after the demo\n{output}"
    return output


needs_containerd = pytest.mark.skipif(
    missing_packages("cri") != [], reason=f"Debian packages are not installed: {' '.join(missing_packages('cri'))}"
)


@pytest.mark.parametrize("runtime", ["process", pytest.param("cri", marks=needs_containerd)])
def test_the_demo(shop: Path, runtime: str, settings: dict[str, str]):
    run_demo(shop, runtime, settings)


BUILD_PYTHON = """
for name in bin lib lib64 sbin; do mkdir -p usr/$name; ln -s usr/$name $name; done
mkdir tmp
python=$(readlink /usr/bin/python3)
packages="python3 python3-minimal $python $python-minimal lib$python-minimal lib$python-stdlib libc6 media-types"
libraries=$(ldd /usr/bin/python3 /usr/lib/$python/lib-dynload/*.so | awk '$2 == "=>" {print $3}')
imported='import html, http.server, sys, urllib.request; print(*(getattr(m, "__cached__", "") for m in sys.modules.values()))'
(dpkg -L $packages; echo "$libraries"; realpath $libraries; /usr/bin/python3 -I -S -c "$imported" | tr ' ' '\\n') |
grep -Ev '/gconv/|^/usr/share/' | sort -u | while read -r file
do if [ -L "$file" ] || [ -f "$file" ]; then echo "$file"; fi; done | tar -cPf - -T - | tar -x --keep-directory-symlink
tar -cf ../base.tar .
cd ..
printf 'FROM scratch\nADD base.tar /\n' > Dockerfile
buildah build --isolation chroot --tag docker.io/library/python:3.15-slim .
"""
"""Builds the base image of the shop's Dockerfile from Debian's Python, because tests need no network.

It has the bytecode of the modules that the shop imports, which each pod would otherwise compile.
"""


@needs_containerd
@pytest.mark.skipif(
    not all(map(shutil.which, ("buildah", "dpkg", "/usr/bin/python3"))), reason="needs Debian with buildah and python3"
)
def test_the_demo_with_its_own_image(shop: Path, settings: dict[str, str], tmp_path: Path):
    (tmp_path / "root").mkdir()
    subprocess.run(["sh", "-ec", BUILD_PYTHON], cwd=tmp_path / "root", env={**os.environ, **settings}, check=True)
    assert "Successfully tagged localhost/shop:1" in run_demo(shop, "cri", settings, has_image=True)
