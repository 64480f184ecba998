"""The stand-in for kind with `--runtime cri`: images are loaded or pulled, and a broken chart fails its test."""

from __future__ import annotations

import gzip
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from apiserver.real_nodes.runtimes.cri import ImageArchives
from apiserver.real_nodes.runtimes.requirements import missing_packages
from tests.apiserver.cli import charts
from tests.apiserver.cli.stand_in import Kind
from tests.apiserver.real_nodes.runtimes.containers import write_busybox
from tests.ports import free_ports
from tests.processes import run_process
from tests.waiting import WAIT_S

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(missing_packages("cri")), reason=f"not installed: {' '.join(missing_packages('cri'))}"),
]
needs_podman = pytest.mark.skipif(shutil.which("podman") is None, reason="not installed: podman")


@contextmanager
def running_kind(home: Path) -> Iterator[Kind]:
    """Yields the stand-in, with a cluster that runs images."""
    kind = Kind(home)
    try:
        create_cluster(kind)
        yield kind
    finally:
        kind("delete clusters --all")


@pytest.fixture(scope="module")
def kind(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kind]:
    """The tests that share this cluster give their images and pods different names."""
    with running_kind(tmp_path_factory.mktemp("home")) as kind:
        yield kind


@pytest.fixture
def own_kind(tmp_path: Path) -> Iterator[Kind]:
    with running_kind(tmp_path) as kind:
        yield kind


def create_cluster(kind: Kind) -> None:
    succeed(kind("create cluster", KVCLUSTER_KIND_OPTIONS="--runtime cri --allow-host-namespaces"))


def succeed(result: subprocess.CompletedProcess[str]) -> None:
    assert result.returncode == 0, result.stderr


def write_image(kind: Kind, name: str, message: str) -> Path:
    """Writes the archive image.tar in the home directory. Its image prints the message."""
    write_busybox(kind.home / "image.tar", name, ["busybox", "echo", message])
    return kind.home / "image.tar"


def use_private_podman(kind: Kind) -> dict[str, str]:
    """Returns the variables with which podman keeps its images in the home directory, even for root."""
    config = kind.home / "storage.conf"
    config.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{kind.home}/podman"\nrunroot = "{kind.home}/run"\n')
    return {"CONTAINERS_STORAGE_CONF": str(config)}


def run_pod(kind: Kind, name: str, image: str, flags: str = "") -> str:
    """Runs an image to completion, and returns what it has printed."""
    kind.kubectl(f"run {name} --image={image} --restart=Never {flags}")
    kind.kubectl(f"wait pod/{name} --for=jsonpath={{.status.phase}}=Succeeded --timeout={WAIT_S}s")
    return kind.kubectl(f"logs {name}").strip()


def test_a_flag_allows_host_namespaces(kind: Kind) -> None:
    write_image(kind, "exporter:1", "started")
    succeed(kind("load image-archive image.tar"))
    overrides = '{"spec":{"hostPID":true,"hostIPC":true}}'
    assert run_pod(kind, "exporter", "exporter:1", f"--overrides={overrides}") == "started"


@charts.needs_helm
def test_only_the_correct_chart_passes_its_test(kind: Kind) -> None:
    write_busybox(kind.home / "busybox.tar", charts.IMAGE)
    succeed(kind("load image-archive busybox.tar"))

    outcomes = charts.run_variants(kind, charts.VARIANTS)

    assert [variant for variant, outcome in outcomes.items() if outcome.is_green] == ["correct"], outcomes
    assert "web-" in outcomes["correct"].log  # the hostname of the server's pod
    assert "bad address" in outcomes["no-service"].log
    for variant in ("wrong-selector", "wrong-target-port", "wrong-flag"):
        assert "Connection refused" in outcomes[variant].log


def test_pods_run_the_image_that_was_last_loaded_into_their_cluster(own_kind: Kind) -> None:
    kind = own_kind
    # An image of `apiserver image load`, which all clusters of the user can run.
    ImageArchives(kind.home / ".local/share/kvcluster/images").add(write_image(kind, "web:1", "shared"))
    write_image(kind, "web:1", "first")
    succeed(kind("load image-archive image.tar"))
    assert run_pod(kind, "first", "web:1") == "first"

    second = write_image(kind, "web:1", "second")
    (kind.home / "second.tar.gz").write_bytes(gzip.compress(second.read_bytes(), compresslevel=1))
    write_image(kind, "shop", "latest")  # without a tag, the pull policy is Always
    succeed(kind("load image-archive second.tar.gz image.tar"))
    assert run_pod(kind, "second", "web:1") == "second"
    assert run_pod(kind, "latest", "shop") == "latest"

    (kind.home / "text").write_text("text")
    rejected = kind("load image-archive text")
    assert (rejected.returncode, "text is not an image archive" in rejected.stderr) == (1, True)

    succeed(kind("delete cluster"))
    create_cluster(kind)
    kind.kubectl("run forgotten --image=shop --image-pull-policy=Never")
    is_missing = "jsonpath={.status.containerStatuses[0].state.waiting.reason}=ErrImageNeverPull"
    kind.kubectl(f"wait pod/forgotten --for={is_missing} --timeout={WAIT_S}s")


@needs_podman
def test_images_of_podman_are_loaded_under_the_names_that_the_user_gives(kind: Kind) -> None:
    variables = use_private_podman(kind)
    for name in ("web", "shop"):
        archive = write_image(kind, f"localhost/{name}:1", name)  # the name that `podman build --tag web:1` gives
        succeed(kind.run(["podman", "load", f"--input={archive}"], **variables))

    succeed(kind("load docker-image web:1 shop:1", **variables))
    assert run_pod(kind, "web", "web:1") == "web"
    assert run_pod(kind, "shop", "shop:1") == "shop"

    succeed(kind.run(["podman", "push", "web:1", "oci-archive:oci.tar:short:1"], **variables))
    succeed(kind("load image-archive oci.tar"))
    assert run_pod(kind, "short", "short:1") == "web"

    missing = kind("load docker-image missing:1", **variables)
    assert (missing.returncode, missing.stderr.splitlines()[0]) == (1, 'ERROR: image: "missing:1" not present locally')


@needs_podman
@pytest.mark.skipif(shutil.which("docker-registry") is None, reason="not installed: docker-registry")
def test_images_are_pulled_from_a_registry_on_localhost(kind: Kind) -> None:
    variables = use_private_podman(kind)
    (port,) = free_ports(1)
    config = kind.home / "registry.yaml"
    storage = f"{{filesystem: {{rootdirectory: {kind.home}/registry}}}}"
    config.write_text(f"{{version: 0.1, storage: {storage}, http: {{addr: '127.0.0.1:{port}'}}}}")
    succeed(kind.run(["podman", "load", f"--input={write_image(kind, 'blog:1', 'pulled')}"], **variables))

    with run_process(["docker-registry", "serve", str(config)], stderr=subprocess.PIPE, text=True) as registry:
        assert registry.stderr is not None
        assert any("listening on" in line for line in registry.stderr)
        succeed(kind.run(["podman", "push", "--tls-verify=false", "blog:1", f"127.0.0.1:{port}/blog:1"], **variables))

        assert run_pod(kind, "by-name", f"localhost:{port}/blog:1") == "pulled"
        assert run_pod(kind, "by-address", f"127.0.0.1:{port}/blog:1") == "pulled"
