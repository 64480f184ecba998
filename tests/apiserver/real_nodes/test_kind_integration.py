"""The stand-in for kind with `--runtime cri`: images are loaded or pulled, and a broken chart fails its test."""

from __future__ import annotations

import gzip
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from apiserver.real_nodes.runtimes.cri import ImageArchives
from apiserver.real_nodes.runtimes.requirements import missing_packages
from kvcluster.support.process.architecture import architecture
from tests.apiserver.cli import charts
from tests.apiserver.cli.stand_in import Kind
from tests.apiserver.real_nodes.ordinary_user import OrdinaryKind
from tests.apiserver.real_nodes.registry import (
    AUTHORITY,
    HOST,
    PASSWORD,
    USER,
    run_registry,
    write_multi_platform_image,
)
from tests.apiserver.real_nodes.runtimes.containers import write_busybox
from tests.helpers import builders
from tests.helpers.ports import free_ports
from tests.helpers.processes import kill_and_wait, kubectl_command, run_process
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.skipif(
    bool(missing_packages("cri")), reason=f"not installed: {' '.join(missing_packages('cri'))}"
)
needs_podman = pytest.mark.skipif(shutil.which("podman") is None, reason="not installed: podman")
needs_registry = pytest.mark.skipif(shutil.which("docker-registry") is None, reason="not installed: docker-registry")
needs_root = pytest.mark.skipif(os.getuid() != 0, reason="these tests do not run as root")


@contextmanager
def running_kind(kind: Kind, config: str = "") -> Iterator[Kind]:
    """Yields the stand-in, with a cluster that runs images."""
    try:
        create_cluster(kind, config)
        yield kind
    finally:
        kind("delete clusters --all")


@pytest.fixture(scope="module")
def mapped_port() -> int:
    """The port of the host that leads to port 80 of the control plane's node."""
    return free_ports(1)[0]


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(OrdinaryKind, id="ordinary user"),
        pytest.param(Kind, id="root", marks=[pytest.mark.slow, needs_root]),
    ],
)
def kind(request: pytest.FixtureRequest, mapped_port: int) -> Iterator[Kind]:
    """The tests that share this cluster give their images and pods different names."""
    ingress_node = {
        "extraPortMappings": [{"containerPort": 80, "hostPort": mapped_port}],
        "kubeadmConfigPatches": [
            "{kind: InitConfiguration, nodeRegistration: {kubeletExtraArgs: {node-labels: ingress=ready}}}"
        ],
    }
    config = {"kind": "Cluster", "apiVersion": "kind.x-k8s.io/v1alpha4", "nodes": [ingress_node, {"role": "worker"}]}
    # Only root can delete the files that belong to subordinate IDs.
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as directory:
        os.chmod(directory, 0o755)
        with running_kind(request.param(Path(directory)), json.dumps(config)) as kind:
            yield kind


@pytest.fixture
def own_kind(tmp_path: Path) -> Iterator[Kind]:
    with running_kind(Kind(tmp_path)) as kind:
        yield kind


def create_cluster(kind: Kind, config: str = "") -> None:
    authority = kind.home / "registry-ca.pem"
    authority.write_bytes(AUTHORITY.certificate)
    options = "--runtime cri --allow-host-namespaces"
    command = "create cluster --config=-" if config else "create cluster"
    succeed(kind(command, config, KVCLUSTER_KIND_OPTIONS=options, SSL_CERT_FILE=str(authority)))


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


def read_pull_error(kind: Kind, pod: str) -> str:
    """Waits until the pull of a pod's image has failed, and returns the description of the pod."""
    kind.kubectl(
        f"wait pod/{pod} --for=jsonpath={{.status.containerStatuses[0].state.waiting.message}} --timeout={WAIT_S}s"
    )
    return kind.kubectl(f"describe pod/{pod}")


@needs_registry
def test_images_are_pulled_with_tls_tokens_and_pull_secrets(kind: Kind, tmp_path: Path) -> None:
    def using(secret: str) -> str:
        return '--overrides={"spec":{"imagePullSecrets":[{"name":"' + secret + '"}]}}'

    with run_registry(tmp_path) as port:
        server = f"{HOST}:{port}"
        for name, password in (("right", PASSWORD), ("wrong", "guess")):
            login = f"--docker-server={server} --docker-username={USER} --docker-password={password}"
            kind.kubectl(f"create secret docker-registry {name} {login}")

        kind.kubectl(f"run no-secret --image={server}/private:1 --restart=Never")
        kind.kubectl(f"run wrong-secret --image={server}/private:1 --restart=Never {using('wrong')}")
        kind.kubectl(
            f"run wrong-host --image=127.0.1:{port}/public:1"
        )  # the same server, by a name that is not certified
        assert "insufficient_scope" in read_pull_error(kind, "no-secret")
        assert "401 Unauthorized" in read_pull_error(kind, "wrong-secret")
        assert "x509" in read_pull_error(kind, "wrong-host")

        assert run_pod(kind, "private", f"{server}/private:1", using("right")) == architecture()
        assert run_pod(kind, "public", f"{server}/public:1") == architecture()
        image_id = kind.kubectl("get pod public -o jsonpath={.status.containerStatuses[0].imageID}")
        assert image_id.startswith(server) and "@sha256:" in image_id  # a name by which the registry finds the image


def test_an_archive_for_several_platforms_is_loaded(kind: Kind) -> None:
    write_multi_platform_image(kind.home / "platforms.tar", "platforms:1")
    succeed(kind("load image-archive platforms.tar"))
    assert run_pod(kind, "platforms", "platforms:1") == architecture()


def test_a_flag_allows_host_namespaces(kind: Kind) -> None:
    write_image(kind, "exporter:1", "started")
    succeed(kind("load image-archive image.tar"))
    overrides = '{"spec":{"hostPID":true,"hostIPC":true}}'
    assert run_pod(kind, "exporter", "exporter:1", f"--overrides={overrides}") == "started"


def test_a_pod_with_host_network_has_the_files_and_the_resolver_of_its_node(kind: Kind) -> None:
    """test_host_paths_integration.py checks the details, but not for an ordinary user."""
    write_image(kind, "agent:1", "")
    succeed(kind("load image-archive image.tar"))
    script = "echo 192.0.2.5 registry >> /node/hosts && cat /node/machine-id /etc/hosts /etc/resolv.conf"
    container = builders.container("agent", "agent:1") | {
        "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "etc", "mountPath": "/node"}],
    }
    pod = builders.pod(
        "agent",
        containers=[container],
        volumes=[{"name": "etc", "hostPath": {"path": "/etc"}}],
        hostNetwork=True,
        hostAliases=[{"ip": "192.0.2.6", "hostnames": ["db"]}],
        nodeName="kind-worker",
        restartPolicy="Never",
    )
    kind.kubectl("create -f -", json.dumps(pod))
    kind.kubectl(f"wait pod/agent --for=jsonpath={{.status.phase}}=Succeeded --timeout={WAIT_S}s")
    machine_id = kind.kubectl("get node/kind-worker --output=jsonpath={.status.nodeInfo.machineID}")
    assert {machine_id, "192.0.2.6\tdb", "nameserver 10.244.0.1"} <= set(kind.kubectl("logs agent").splitlines())


@pytest.fixture(scope="module")
def server_pod(kind: Kind) -> None:
    """The pod "server", which has hostPort 80, and ports 81 and 83 only on localhost. Its image comes through a pipe."""
    write_busybox(kind.home / "piped.tar", "piped:1")
    os.mkfifo(kind.home / "pipe")
    with run_process(["cp", str(kind.home / "piped.tar"), str(kind.home / "pipe")]):
        succeed(kind("load image-archive pipe"))
    kind.kubectl("create secret generic key --from-literal=key=x")
    script = "echo serving; httpd -h /etc -p 127.0.0.1:81; httpd -h /etc -p [::1]:83; exec httpd -f -h /etc"
    with socket.create_server(("127.0.0.1", 0)) as taken:
        container = builders.container("web", "piped:1") | {
            "command": ["sh", "-c", script],
            "ports": [{"containerPort": 80, "hostPort": 80}, {"containerPort": 82, "hostPort": taken.getsockname()[1]}],
            "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1},
            "volumeMounts": [
                {"name": "key", "mountPath": "/tls"},
                {"name": "data", "mountPath": "/nested", "subPath": "a/b/c"},
                {"name": "data", "mountPath": "/data", "subPath": "a"},
            ],
        }
        pod = builders.pod(
            "server",
            initContainers=[builders.container("prepare", "piped:1") | {"command": ["sh", "-c", "echo prepared"]}],
            containers=[container],
            volumes=[
                {"name": "key", "secret": {"secretName": "key", "defaultMode": 0o600}},
                {"name": "data", "emptyDir": {}},
            ],
            securityContext={"fsGroup": 999},
            nodeSelector={"ingress": "ready"},
            tolerations=[{"operator": "Exists"}],
        )
        kind.kubectl("create -f -", json.dumps(pod))
        kind.kubectl(f"wait pod/server --for=condition=Ready --timeout={WAIT_S}s")


def fetch_hostname(port: int) -> str:
    with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
        connection.request("GET", "/hostname")
        return connection.getresponse().read().decode().strip()


def fetch_forwarded_hostname(kind: Kind, pod_port: int) -> str:
    command = [*kubectl_command(kind.kubeconfig), "port-forward", "server", f":{pod_port}"]
    with run_process(command, stdout=subprocess.PIPE, text=True) as forward:
        assert forward.stdout is not None
        (port,) = re.findall(r":(\d+) ->", forward.stdout.readline())
        return fetch_hostname(int(port))


def wait_for_event(kind: Kind, pod: str, reason: str) -> None:
    arguments = f"get events --watch --output=name --field-selector=involvedObject.name={pod},reason={reason}"
    command = [*kubectl_command(kind.kubeconfig), *arguments.split(), f"--request-timeout={WAIT_S}s"]
    with run_process(command, stdout=subprocess.PIPE, text=True) as watch:
        assert watch.stdout is not None
        assert watch.stdout.readline()


@pytest.mark.usefixtures("server_pod")
def test_a_mapped_port_leads_to_a_host_port(kind: Kind, mapped_port: int) -> None:
    assert fetch_hostname(mapped_port) == "server"
    wait_for_event(kind, "server", "PortNotOpened")


@pytest.mark.usefixtures("server_pod")
def test_only_port_forward_reaches_localhost_in_a_pod(kind: Kind) -> None:
    kubectl = kubectl_command(kind.kubeconfig)
    assert fetch_forwarded_hostname(kind, 81) == "server"
    for port, exit_code in ((80, 0), (81, 1)):
        proxied = kind.run([*kubectl, "get", f"--raw=/api/v1/namespaces/default/pods/server:{port}/proxy/hostname"])
        assert proxied.returncode == exit_code


@pytest.mark.usefixtures("server_pod")
@pytest.mark.skipif(not Path("/proc/net/if_inet6").exists(), reason="the kernel has no IPv6")
def test_port_forward_reaches_the_ipv6_loopback_address(kind: Kind) -> None:
    assert fetch_forwarded_hostname(kind, 83) == "server"


@pytest.mark.usefixtures("server_pod")
def test_volumes_have_the_group_of_their_pod(kind: Kind) -> None:
    key, *directories = kind.kubectl("exec server -- busybox stat -L -c %a:%g /tls/key /data /data/b /nested").split()
    assert key == "640:999"
    assert directories == ["2777:999"] * 3


@pytest.mark.usefixtures("server_pod")
def test_the_logs_of_containers_are_exported(kind: Kind) -> None:
    succeed(kind("export logs logs"))
    (pod,) = kind.home.glob("logs/kind-control-plane/pods/default_server_*")
    assert "prepared" in (pod / "prepare/0.log").read_text()
    assert "serving" in (pod / "web/0.log").read_text()

    shutil.rmtree(pod)
    pod.symlink_to(kind.home)  # as a pod could, if the directory were in an extra mount
    assert "default/server/web is not saved" in kind("export logs logs").stderr
    assert not (kind.home / "web").exists()


def test_pods_that_expect_a_machine_are_reported(kind: Kind) -> None:
    container = builders.container("agent", "absent:1") | {
        "imagePullPolicy": "Never",
        "ports": [{"containerPort": 9100}],
        "volumeMounts": [{"name": "proc", "mountPath": "/host"}],
    }
    volumes = [{"name": "proc", "hostPath": {"path": "/proc"}}]
    for name, node in (("agent-1", "kind-control-plane"), ("agent-2", "kind-worker")):
        pod = builders.pod(name, containers=[container], volumes=volumes, hostNetwork=True, nodeName=node)
        kind.kubectl("create -f -", json.dumps(pod))
        wait_for_event(kind, name, "NodeIsNotAMachine")

    succeed(kind("export logs agents"))
    record = (kind.home / "agents/assumptions.txt").read_text()
    assert "agent-1, container agent: it mounts the hostPath /proc" in record
    assert re.findall(r"(agent-\d).*also uses port 9100/TCP", record) == ["agent-2"]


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
def test_images_of_podman_are_loaded_under_the_names_that_the_user_gives(own_kind: Kind) -> None:
    kind = own_kind  # podman and the stand-in must have the same user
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
@needs_registry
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


POD_WITH_DATA = """
{apiVersion: v1, kind: Secret, metadata: {name: secret}, stringData: {password: harmless}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: writer}, spec: {
  restartPolicy: Never, securityContext: {runAsUser: 999, fsGroup: 999},
  containers: [{name: writer, image: "writer:1", volumeMounts: [{name: secret, mountPath: /s}, {name: data, mountPath: /d}],
    command: [busybox, sh, -c, "busybox mkdir -m 700 /d/own && busybox ln -s HOME /d/own/link"]}],
  volumes: [{name: secret, secret: {secretName: secret}}, {name: data, persistentVolumeClaim: {claimName: data}}]}}
"""


def test_an_ordinary_user_deletes_the_volumes_of_a_killed_cluster(public_dir: Path) -> None:
    """The pod leaves a directory of a subordinate ID, with a symlink to the user's home directory in it."""
    kind, temporary = OrdinaryKind(public_dir), public_dir / "tmp"
    temporary.mkdir()
    temporary.chmod(0o1777)
    try:
        succeed(kind("create cluster", KVCLUSTER_KIND_OPTIONS="--runtime cri", TMPDIR=str(temporary)))
        archive = write_image(kind, "writer:1", "")
        archive.chmod(0o644)
        succeed(kind("load image-archive image.tar"))
        kind.kubectl("apply --filename=-", POD_WITH_DATA.replace("HOME", str(kind.home)))
        kind.kubectl(f"wait pod/writer --for=jsonpath={{.status.phase}}=Succeeded --timeout={WAIT_S}s")
        (state_dir,) = kind.list_state()
        kill_and_wait(json.loads((state_dir / "cluster.json").read_text())["members"][0]["pid"])
        assert list(temporary.glob("*/*/_volumes/*/own"))
    finally:
        succeed(kind("delete cluster"))
    assert {path.name for path in temporary.glob("*/*")} <= {"private"}
    assert archive.exists()


@needs_root
def test_the_cgroups_of_a_killed_cluster_are_removed_and_no_others(own_kind: Kind) -> None:
    write_busybox(own_kind.home / "image.tar", "sleeper:1", ["sleep", "1000"])
    succeed(own_kind("load image-archive image.tar"))
    own_kind.kubectl("run sleeper --image=sleeper:1")
    own_kind.kubectl(f"wait pod/sleeper --for=condition=Ready --timeout={WAIT_S}s")
    url = own_kind.kubectl("get pod/sleeper --output=jsonpath={.status.containerStatuses[0].containerID}")
    container_id = url.strip().rpartition("/")[2]
    cgroups = [Path(path) for path, _, _ in os.walk("/sys/fs/cgroup") if path.endswith(container_id)]
    # An empty cgroup, like that of another cluster which has no pods at the moment.
    other = Path(tempfile.mkdtemp(prefix="kvcluster-", dir=cgroups[0].parent.parent))
    try:
        (state_dir,) = own_kind.list_state()
        kill_and_wait(json.loads((state_dir / "cluster.json").read_text())["members"][0]["pid"])
        succeed(own_kind("delete cluster"))
        assert [cgroup for cgroup in cgroups if cgroup.parent.exists()] == []
        assert other.exists()
    finally:
        other.rmdir()
