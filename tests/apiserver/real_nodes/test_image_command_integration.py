"""`apiserver image` builds, loads, runs and lists container images, which pods can then use."""

from __future__ import annotations

import io
import json
import lzma
import random
import shutil
import subprocess
import tarfile
from compression import zstd
from pathlib import Path

import pytest
from click.testing import CliRunner

from apiserver.cli.app import app
from apiserver.nodes.runtime import full_name
from apiserver.real_nodes.runtimes.cri import ImageArchives, find_engine
from apiserver.real_nodes.runtimes.cri.archives import read_names, save_image, write_archive
from apiserver.real_nodes.runtimes.requirements import find_busybox, missing_packages
from tests.apiserver.cli.processes import start


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs `apiserver image …` and returns its exit code and output lines."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/no-docker")  # The images of your own Docker stay as they are.

    def call(*arguments: str) -> tuple[int, list[str]]:
        result = CliRunner().invoke(app, ["image", *arguments])
        return result.exit_code, result.output.splitlines()

    return call


@pytest.mark.parametrize(
    ("name", "full"),
    [
        ("web", "docker.io/library/web:latest"),
        ("shop/web:1", "docker.io/shop/web:1"),
        ("localhost/web:1", "localhost/web:1"),
        ("registry.test:5000/web", "registry.test:5000/web:latest"),
        ("web@sha256:ab", "docker.io/library/web@sha256:ab"),
    ],
)
def test_short_names_are_completed_as_docker_does(name: str, full: str):
    assert full_name(name) == full


@pytest.mark.parametrize(
    ("content", "message"), [(b"", "it is empty"), (b"\x28\xb5\x2f\xfd", "is not an image archive")]
)
def test_an_unreadable_archive_is_explained_in_one_line(run, tmp_path, content: bytes, message: str):
    (tmp_path / "web.tar").write_bytes(content)
    code, (line,) = run("load", str(tmp_path / "web.tar"))
    assert code != 0
    assert message in line


def test_a_damaged_xz_archive_is_rejected(run, tmp_path):
    file = tmp_path / "web.tar"
    write_archive(file, "web:1", random.Random(0).randbytes(200_000).hex().encode(), [])
    compressed = lzma.compress(file.read_bytes(), preset=0)
    file.write_bytes(compressed[:150_000] + b"\xff" * 100_000)  # The first header is still readable.
    code, (line,) = run("load", str(file))
    assert code != 0
    assert "is not an image archive" in line


def test_a_zstd_archive_is_loaded_unless_it_is_damaged(run, tmp_path):
    file = tmp_path / "web.tar"
    write_archive(file, "web:1", random.Random(0).randbytes(400_000).hex().encode(), [])
    compressed = zstd.compress(file.read_bytes())
    file.write_bytes(compressed)
    assert run("load", str(file)) == (0, ["docker.io/library/web:1"])

    file.write_bytes(compressed[:200_000] + b"\xff" * 200_000)  # The first header is still readable.
    code, (line,) = run("load", str(file))
    assert code != 0
    assert "is not an image archive" in line


def test_a_loaded_image_is_listed(run, tmp_path):
    write_archive(tmp_path / "web.tar", "web:1", b"", [])
    assert run("load", str(tmp_path / "web.tar")) == (0, ["docker.io/library/web:1"])
    code, (line,) = run("list")
    assert line.endswith(" MB  docker.io/library/web:1")


@pytest.mark.skipif(missing_packages("cri") != [], reason="packages for the runtime cri are missing")
async def test_a_container_runs_without_a_cluster(tmp_path):
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as files:
        files.add(find_busybox(), "busybox")
    write_archive(tmp_path / "web.tar", "web:1", layer.getvalue(), ["/busybox", "sh", "-c"])
    assert await (await start(tmp_path, "image", "load", "web.tar")).wait() == 0
    running = await start(tmp_path, "image", "run", "web:1", "echo hello; exit 3")
    output, errors = await running.communicate()
    if b"namespaces" in errors:
        pytest.skip(errors.decode())
    assert (output, errors, running.returncode) == (b"hello\n", b"", 3)


def test_a_port_has_two_numbers(run, monkeypatch):
    monkeypatch.setenv("PATH", "/nowhere")  # usage errors are reported before missing binaries
    code, lines = run("run", "-p", "80", "web:1")
    assert (code, lines[-1]) == (2, 'Error: Invalid value: "80"; expected for example 8080:80')


def test_files_that_are_not_images_are_rejected(run, tmp_path):
    (tmp_path / "text").write_text("text")
    assert run("load", str(tmp_path / "text"))[0] == 1
    assert run("load", "missing.tar") == (1, ["apiserver: no such file: missing.tar"])
    assert run("list") == (0, [])


def test_an_image_is_built_from_a_dockerfile(run, tmp_path):
    if find_engine() is None:  # not in a marker: every worker would start the engine while it collects the tests
        pytest.skip("needs buildah, podman or docker")
    (tmp_path / "page").write_text("hello")
    (tmp_path / "Dockerfile").write_text('FROM scratch\nADD page /page\nENTRYPOINT ["/page"]\n')
    code, lines = run("build", "-t", "web:1", str(tmp_path))
    assert (code, lines[-1]) == (0, "docker.io/library/web:1"), lines
    with tarfile.open(ImageArchives().path("web:1")) as archive:
        (image,) = json.load(archive.extractfile("manifest.json"))
        assert json.load(archive.extractfile(image["Config"]))["config"]["Entrypoint"] == ["/page"]


@pytest.mark.parametrize(("name", "saved"), [("web:1", "web:1"), ("localhost:5001/web", "localhost:5001/web:latest")])
def test_docker_is_asked_to_save_a_single_tag(tmp_path, monkeypatch, name: str, saved: str):
    docker = tmp_path / "docker"
    docker.write_text('#!/bin/sh\necho "$5" > "$3"\n')  # docker save --output FILE -- NAME
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    save_image(name, tmp_path / "image.tar")
    assert (tmp_path / "image.tar").read_text() == f"{saved}\n"


def test_without_a_build_engine_the_error_names_a_package(run, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    code, lines = run("build", "-t", "web:1", str(tmp_path))
    assert code == 1 and "apt-get install buildah" in lines[-1]


# Bases and flags of a build -------------------------------------------------------------------------------------------


@pytest.fixture
def buildah(tmp_path, monkeypatch):
    """Makes buildah the build tool, with images of this test only. It may not contact Docker Hub."""
    if not shutil.which("buildah"):
        pytest.skip("needs buildah")
    storage = f'[storage]\ndriver = "vfs"\ngraphroot = "{tmp_path}/images"\nrunroot = "{tmp_path}/run"\n'
    (tmp_path / "storage.conf").write_text(storage)
    (tmp_path / "registries.conf").write_text('[[registry]]\nlocation = "docker.io"\nblocked = true\n')
    monkeypatch.setenv("CONTAINERS_STORAGE_CONF", str(tmp_path / "storage.conf"))
    monkeypatch.setenv("CONTAINERS_REGISTRIES_CONF", str(tmp_path / "registries.conf"))
    (tmp_path / "app").mkdir()
    monkeypatch.chdir(tmp_path / "app")


def store_image(directory: Path, name: str, file_name: str) -> None:
    """Stores an image with one empty file."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as files:
        files.addfile(tarfile.TarInfo(file_name))
    write_archive(directory / "stored.tar", name, layer.getvalue(), [])
    ImageArchives().add(directory / "stored.tar")


def list_files(name: str) -> set[str]:
    """Returns the names of the files in a stored image."""
    names: set[str] = set()
    with tarfile.open(ImageArchives().path(name)) as archive:
        (image,) = json.load(archive.extractfile("manifest.json"))
        for layer in image["Layers"]:
            with tarfile.open(fileobj=archive.extractfile(layer)) as files:
                names.update(member.name for member in files if member.isfile())
    return names


def test_a_short_name_means_docker_hub(run, buildah, capfd):
    Path("Dockerfile").write_text("FROM golang:1.24\n")
    assert run("build", "-t", "web:1", ".")[0] == 1
    assert "registry docker.io is blocked" in capfd.readouterr().err  # so the user's configuration applies too


def test_stored_images_are_bases_and_the_flags_select_what_is_built(run, buildah, tmp_path):
    store_image(tmp_path, "base:1", "of-base")
    store_image(tmp_path, "tools:1", "of-tools")
    store_image(tmp_path, "first", "of-the-image-that-is-named-like-a-stage")
    (tmp_path / "web.Dockerfile").write_text(
        "ARG BASE=missing\nFROM $BASE AS first\n"
        "FROM first AS second\nARG FILE\nCOPY --from=tools:1 /of-tools /$FILE\n"
        "FROM scratch\n"
    )
    build_args = ["--build-arg", "BASE=base:1", "--build-arg", "FILE=copied"]
    code, lines = run("build", "-t", "web:1", "-f", "../web.Dockerfile", *build_args, "--target", "second", ".")
    assert (code, lines) == (0, ["docker.io/library/web:1"])
    assert list_files("web:1") == {"of-base", "copied"}


def test_an_image_that_was_built_on_a_base_without_a_history_is_a_base_too(run, buildah, tmp_path):
    """buildah rejects a base whose history has an entry for its own layer, but none for the layer below."""
    store_image(tmp_path, "web:0", "file-0")
    for version in (1, 2):
        Path("Dockerfile").write_text(f"FROM web:{version - 1}\nCOPY Dockerfile /file-{version}\n")
        assert run("build", "-t", f"web:{version}", ".")[0] == 0
    assert list_files("web:2") == {"file-0", "file-1", "file-2"}


@pytest.mark.parametrize("name", ["dockerfile", "Containerfile"])
def test_a_dockerfile_with_another_usual_name_is_found_with_its_list_of_ignored_files(run, buildah, tmp_path, name):
    store_image(tmp_path, "base:1", "of-base")  # so the tool gets a copy of the Dockerfile
    Path(name).write_text("FROM base:1\nCOPY . /\n")
    Path(f"{name}.dockerignore").write_text("*ignore\n")
    assert run("build", "-t", "web:1", ".")[0] == 0
    assert list_files("web:1") == {"of-base", name}


def test_the_shell_of_a_dockerfile_runs_its_commands(run, buildah):
    shutil.copy(find_busybox(), "busybox")
    Path("Dockerfile").write_text('FROM scratch\nCOPY busybox /\nSHELL ["/busybox", "touch"]\nRUN /by-the-shell\n')
    assert run("build", "-t", "web:1", ".")[0] == 0
    assert "by-the-shell" in list_files("web:1")


def test_docker_builds_with_the_builder_of_its_daemon(run, tmp_path, monkeypatch):
    """Another builder would keep the result in its cache, and `docker save` would write the previous image."""
    script = f'case $1 in context) echo desktop;; build) echo "$BUILDX_BUILDER" > {tmp_path}/builder; exit 1;; esac'
    (tmp_path / "docker").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "docker").chmod(0o755)
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("BUILDX_BUILDER", "multi-platform")
    run("build", "-t", "web:1", str(tmp_path))
    assert (tmp_path / "builder").read_text() == "desktop\n"


def test_the_error_for_a_build_argument_without_a_name_does_not_show_the_value(run):
    code, lines = run("build", "-t", "web:1", "--build-arg", "=password", ".")
    assert code == 2 and "the name is missing" in str(lines) and "password" not in str(lines)


def test_the_later_of_a_stored_image_and_the_tools_own_is_the_base(run, buildah, tmp_path):
    store_image(tmp_path, "base:1", "stored-before")
    Path("Dockerfile").write_text("FROM scratch\nCOPY Dockerfile /of-the-user\n")
    subprocess.run(["buildah", "build", "--isolation", "chroot", "--tag", "base:1", "."], check=True)
    Path("Dockerfile").write_text("FROM base:1\n")
    assert run("build", "-t", "web:1", ".")[0] == 0
    assert list_files("web:1") == {"of-the-user"}

    store_image(tmp_path, "base:1", "stored-after")
    assert run("build", "-t", "web:1", ".")[0] == 0
    assert list_files("web:1") == {"stored-after"}
    subprocess.run(["buildah", "inspect", "--type", "image", "localhost/base:1"], check=True)  # It is still there.


@pytest.mark.parametrize(
    ("docker", "engine"), [("exit 0", "docker"), ("exit 1", "buildah"), ("echo podman version 4.3.1", "buildah")]
)
def test_a_docker_that_works_is_preferred(tmp_path, monkeypatch, docker: str, engine: str):
    for name, script in (("docker", docker), ("buildah", "exit 0")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert find_engine() == engine


def test_each_image_of_an_archive_is_stored_under_its_own_name_only(run, tmp_path):
    manifest = tmp_path / "manifest.json"
    manifest.write_text(json.dumps([{"RepoTags": ["web:1", "web:2"]}, {"RepoTags": ["db:1"]}]))
    with tarfile.open(tmp_path / "all.tar", "w") as archive:
        archive.add(manifest, "manifest.json")
    _, names = run("load", str(tmp_path / "all.tar"))
    assert len(names) == 3
    assert [read_names(ImageArchives().path(name)) for name in names] == [[name] for name in names]
