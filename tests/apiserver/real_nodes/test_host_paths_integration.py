"""hostPath volumes and host namespaces on every kind of real node: pods reach the host only as far as the user allows."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from apiserver import LocalCluster, StatusError
from apiserver.client import Object
from apiserver.nodes.host_resolver import read_resolver
from apiserver.nodes.node_files import DIR_ANNOTATION
from apiserver.objects.semantics.volumes import LOCAL_PROVISIONER, PROVISIONED_BY
from apiserver.real_nodes import node_host
from apiserver.real_nodes.runtimes.cri import ImageArchives
from apiserver.real_nodes.runtimes.node_network import BareNode
from apiserver.real_nodes.runtimes.requirements import missing_packages
from tests.apiserver.changes import until
from tests.apiserver.real_nodes.runtimes.containers import write_busybox
from tests.apiserver.real_nodes.test_end_to_end import allows_user_namespaces
from tests.helpers import builders
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S

WITHOUT_NAMESPACES = "process without namespaces"


async def open_bare_node() -> BareNode:
    node = BareNode()
    await node.start()
    return node


@pytest.fixture(scope="module", params=["process", WITHOUT_NAMESPACES, "cri"])
def runtime(request: pytest.FixtureRequest) -> str:
    if sys.platform != "linux":
        pytest.skip("real nodes need Linux")
    if request.param != WITHOUT_NAMESPACES and not allows_user_namespaces():
        pytest.skip("the host forbids user namespaces")
    if request.param == "cri" and missing_packages("cri"):
        pytest.skip(f"not installed: {' '.join(missing_packages('cri'))}")
    return request.param


@pytest.fixture(scope="module")
def home(runtime: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The user's directories, each with one file. The nodes have `shared` and `sources`, but not `private`."""
    home = tmp_path_factory.mktemp("home")
    for name in ("private", "shared", "sources"):
        (home / name).mkdir()
        (home / name / "file").write_text(name)
    return home


@pytest.fixture(scope="module")
def cluster(runtime: str, home: Path) -> Iterator[LocalCluster]:
    with pytest.MonkeyPatch.context() as monkeypatch:
        if runtime == WITHOUT_NAMESPACES:
            monkeypatch.setattr(node_host, "open_node", open_bare_node)
        if runtime == "cri":
            monkeypatch.setenv("XDG_DATA_HOME", str(home / "data"))
            write_busybox(home / "busybox.tar", "busybox:1")
            ImageArchives().add(home / "busybox.tar")
        mounts = [f"{home}/shared:/mnt/shared", f"{home}/sources:/mnt/sources:ro", f"{home}/sources/file:/etc/note:ro"]
        with LocalCluster(nodes=2, runtime="cri" if runtime == "cri" else "process", extra_mounts=mounts) as cluster:
            yield cluster
    assert {path.name: path.read_text() for path in (home / "private").iterdir()} == {"file": "private"}
    assert (home / "shared/file").exists()  # the nodes' directories have been removed, but nothing that they led to


def host_path(path: str | Path, kind: str = "") -> Object:
    return {"hostPath": {"path": str(path), "type": kind}}


def run(cluster: LocalCluster, script: str, source: Object, node: str = "node-0", **mount: object) -> str:
    """Runs a script in a pod that has the volume at $V, and returns its output."""
    container = builders.container(
        image="busybox:1",
        command=["sh", "-c", f"V=$POD_ROOT/volume; {script}"],
        volumeMounts=[{"name": "volume", "mountPath": "/volume", **mount}],
    )
    pod = builders.pod(
        f"pod-{len(cluster.list('pods'))}",
        containers=[container],
        volumes=[{"name": "volume", **source}],
        nodeSelector={"kubernetes.io/hostname": node},
        restartPolicy="Never",
    )
    name = pod["metadata"]["name"]
    cluster.apply(pod)
    ended = cluster.wait(f"pod/{name}", lambda pod: pod["status"]["phase"] in ("Succeeded", "Failed"), timeout_s=WAIT_S)
    output = ""
    with suppress(StatusError):  # a container that could not start may have no log
        output = cluster.logs(name)
    return output.strip() or ended["status"]["containerStatuses"][0]["state"]["terminated"].get("message", "")


def bind(cluster: LocalCluster, volume: Object) -> Object:
    """Creates a PersistentVolume and a PVC for it. Returns the source of a pod's volume."""
    name = volume["metadata"]["name"]
    cluster.apply([volume, builders.pvc(name, storageClassName="", volumeName=name)])
    return {"persistentVolumeClaim": {"claimName": name}}


def test_a_host_path_is_a_directory_of_the_node_that_starts_empty(cluster: LocalCluster, home: Path):
    volume = host_path(home / "private", "DirectoryOrCreate")
    append = "echo x >> $V/file; cat $V/file"
    assert run(cluster, append, volume) == "x"
    assert run(cluster, append, volume) == "x\nx"
    assert run(cluster, append, volume, "node-1") == "x"
    assert (home / "private/file").read_text() == "private"


def test_a_node_has_writable_copies_of_the_files_of_every_machine(cluster: LocalCluster):
    machine_id = cluster.get("node/node-1")["status"]["nodeInfo"]["machineID"]
    assert run(cluster, "cat $V", host_path("/etc/machine-id", "File"), "node-1") == machine_id
    script = "echo 192.0.2.5 registry >> $V && cat $V"
    hosts = run(cluster, script, host_path("/etc"), "node-1", subPath="hosts")
    assert hosts.endswith("\tnode-1\n192.0.2.5 registry")
    assert "192.0.2.5" not in Path("/etc/hosts").read_text()


def test_a_pod_with_host_network_has_its_aliases_and_the_resolver_of_its_node(cluster: LocalCluster, runtime: str):
    """It also shows that hostNetwork needs no flag, unlike hostPID and hostIPC."""
    command = ["sh", "-c", "cat $POD_ROOT/etc/hosts /etc/resolv.conf || true"]
    container = builders.container(image="busybox:1", command=command)
    aliases = [{"ip": "192.0.2.6", "hostnames": ["db"]}]
    spec = {"hostNetwork": True, "hostAliases": aliases, "nodeName": "node-0", "restartPolicy": "Never"}
    cluster.apply(builders.pod("network", containers=[container], **spec))
    cluster.wait("pod/network", "Succeeded", timeout_s=WAIT_S)
    output = cluster.logs("network")
    assert "\tnode-0\n\n# Entries added by HostAliases.\n192.0.2.6\tdb\n" in output
    expected = read_resolver().servers if runtime == WITHOUT_NAMESPACES else ["10.244.0.1"]
    assert re.findall(r"(?m)^nameserver\s+(\S+)", output) == expected


def test_a_pod_with_host_network_finds_its_hostname_in_its_hosts_file(cluster: LocalCluster):
    """`hostname -i` and Java's InetAddress.getLocalHost need this. With containerd, the hostname is that of the host."""
    command = ["sh", "-c", 'grep -w "$(uname -n)" $POD_ROOT/etc/hosts || true']
    container = builders.container(image="busybox:1", command=command)
    cluster.apply(builders.pod("own-name", containers=[container], hostNetwork=True, restartPolicy="Never"))
    pod = cluster.wait("pod/own-name", "Succeeded", timeout_s=WAIT_S)
    assert cluster.logs("own-name").startswith(pod["status"]["hostIP"] + "\t")


def start_pod(cluster: LocalCluster, name: str, **spec: object) -> None:
    container = builders.container(image="busybox:1", command=["sh", "-c", "exit 0"])
    cluster.apply(builders.pod(name, containers=[container], restartPolicy="Never", **spec))


async def wait_for_rejection(cluster: LocalCluster, name: str) -> str:
    """Returns the message of the event which says that a pod gets no sandbox."""

    def find(events: list[Object]) -> list[Object]:
        own = [event for event in events if event["involvedObject"]["name"] == name]
        return [event for event in own if event["reason"] == "FailedCreatePodSandBox"]

    async with cluster.client() as client:
        event, *_ = await until(client, "events", find, "default")
    assert cluster.get(f"pod/{name}")["status"]["phase"] == "Pending"
    cluster.delete(f"pod/{name}", timeout_s=WAIT_S)
    return event["message"]


@pytest.mark.parametrize("field", ["hostPID", "hostIPC"])
async def test_host_namespaces_need_a_flag_where_they_reach_the_host(cluster: LocalCluster, runtime: str, field: str):
    start_pod(cluster, field.lower(), **{field: True})
    if runtime == "cri":
        message = await wait_for_rejection(cluster, field.lower())
        assert field in message and "--allow-host-namespaces" in message
    else:
        cluster.wait(f"pod/{field.lower()}", "Succeeded", timeout_s=WAIT_S)


async def test_a_pod_sets_only_the_sysctls_of_its_own_namespaces(cluster: LocalCluster):
    unchanged = (await asyncio.to_thread(Path("/proc/sys/vm/swappiness").read_text)).strip()
    start_pod(cluster, "host-wide", securityContext={"sysctls": [{"name": "vm/swappiness", "value": unchanged}]})
    own = [{"name": "net.core.somaxconn", "value": "1024"}, {"name": "kernel.shm_rmid_forced", "value": "0"}]
    start_pod(cluster, "namespaced", securityContext={"sysctls": own})
    assert 'sysctl "vm.swappiness" is not' in await wait_for_rejection(cluster, "host-wide")
    cluster.wait("pod/namespaced", "Succeeded", timeout_s=WAIT_S)


def test_a_persistent_volume_of_a_user_is_a_directory_of_the_node(cluster: LocalCluster, home: Path):
    on_linux = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}
    affinity = {"required": {"nodeSelectorTerms": [on_linux]}}
    local = builders.pv("local", local={"path": f"{home}/shared"}, nodeAffinity=affinity)
    imitation = builders.pv("sources", **host_path(home / "sources"))
    imitation["metadata"]["annotations"] = {PROVISIONED_BY: LOCAL_PROVISIONER}
    for volume in (local, imitation):
        assert run(cluster, "echo x >> $V/file; cat $V/file", bind(cluster, volume)) == "x"


def test_a_provisioned_volume_is_shared_but_only_through_its_own_pvc(cluster: LocalCluster):
    cluster.apply(builders.pvc("data"))
    volume = {"persistentVolumeClaim": {"claimName": "data"}}
    append = "echo x >> $V/file; cat $V/file"
    assert run(cluster, append, volume) == "x"
    assert run(cluster, append, volume, "node-1") == "x\nx"
    path = cluster.get(f"pv/{cluster.get('pvc/data')['spec']['volumeName']}")["spec"]["hostPath"]["path"]
    assert run(cluster, append, bind(cluster, builders.pv("copy", **host_path(path)))) == "x"


def test_an_extra_mount_reaches_the_host(cluster: LocalCluster, home: Path):
    assert run(cluster, "echo x > $V/new; cat $V/new", host_path("/mnt/shared"), subPath="a/b") == "x"
    assert (home / "shared/a/b/new").read_text() == "x\n"
    for volume, file in ((host_path("/mnt/sources"), "$V/file"), (host_path("/etc/note", "File"), "$V")):
        assert run(cluster, f"(echo x > {file}) 2> /dev/null; cat {file}", volume) == "sources"


def test_a_volume_contains_the_extra_mounts_below_it(cluster: LocalCluster, runtime: str):
    script = "(echo x > $V/sources/file) 2> /dev/null; cat $V/sources/file"
    for read_only in (True, False):
        output = run(cluster, script, host_path("/mnt"), readOnly=read_only)
        if runtime == WITHOUT_NAMESPACES:
            assert "without namespaces, a volume cannot hide a directory of another one" in output
        else:
            assert output == "sources"


def test_a_symlink_in_an_extra_mount_leads_to_the_node(cluster: LocalCluster, home: Path):
    (home / "shared/out").symlink_to("../private")
    assert run(cluster, "echo x >> $V/file; cat $V/file", host_path("/mnt/shared/out")) == "x"
    (home / "shared/out").unlink()


def test_a_node_has_the_devices_that_every_user_may_use(cluster: LocalCluster):
    assert run(cluster, "echo x > $V && test -c $V && echo device", host_path("/dev/null", "CharDevice")) == "device"


def test_the_files_of_a_node_are_deleted_with_it(cluster: LocalCluster):
    def add_node() -> Path:
        cluster.apply(builders.node("more", providerID="local://more"))
        node = cluster.wait("node/more", "Ready", timeout_s=WAIT_S)
        return Path(node["metadata"]["annotations"][DIR_ANNOTATION]).parent

    old_file = add_node() / "files/data/file"
    assert run(cluster, "echo x > $V/file; cat $V/file", host_path("/data"), "more") == "x"
    assert os.path.exists(old_file)
    pods = len(cluster.list("pods"))
    cluster.delete("node/more", timeout_s=WAIT_S)
    cluster.wait(f"pod/pod-{pods - 1}", "deleted", timeout_s=WAIT_S)
    assert not os.path.exists(old_file)


@pytest.mark.skipif(sys.platform != "linux", reason="real nodes need Linux")
def test_the_flag_gives_the_nodes_an_extra_mount(tmp_path: Path):
    """test_containers_integration.py checks the same with --processes."""
    (tmp_path / "out").mkdir()
    container = builders.container(
        command=["sh", "-c", "touch $POD_ROOT/data/new"], volumeMounts=[{"name": "data", "mountPath": "/data"}]
    )
    pod = builders.pod(containers=[container], volumes=[{"name": "data", **host_path("/data")}], restartPolicy="Never")
    (tmp_path / "pod.json").write_text(json.dumps(pod))
    kubectl = kubectl_command(tmp_path / "kubeconfig")
    wait = [*kubectl, "wait", "pod/p", "--for=jsonpath={.status.phase}=Succeeded", f"--timeout={WAIT_S}s"]
    flags = ["--nodes=1", "--runtime=process", "--extra-mount=out:/data", "--apply=pod.json", "--kubeconfig=kubeconfig"]
    command = [sys.executable, "-m", "apiserver", "run", *flags, "--", *wait]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S)
    assert result.returncode == 0, result.stderr
    assert os.listdir(tmp_path / "out") == ["new"]


@pytest.mark.skipif(sys.platform != "linux", reason="real nodes need Linux")
def test_a_data_directory_keeps_the_files_of_volumes_even_if_it_is_moved(tmp_path: Path):
    def run_pod(name: str, script: str, data_dir: str) -> str:
        mounts = [{"name": volume, "mountPath": f"/{volume}"} for volume in ("claim", "node")]
        container = builders.container(command=["sh", "-c", f"cd $POD_ROOT/; {script}"], volumeMounts=mounts)
        volumes = [
            {"name": "claim", "persistentVolumeClaim": {"claimName": "orders"}},
            {"name": "node", **host_path("/srv/orders")},
        ]
        pod = builders.pod(name, containers=[container], volumes=volumes, restartPolicy="Never")
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "orders"}, "spec": spec}
        (tmp_path / "objects.yaml").write_text(f"{json.dumps(claim)}\n---\n{json.dumps(pod)}")
        wait = f"kubectl wait pod/{name} --for=jsonpath={{.status.phase}}=Succeeded --timeout={WAIT_S}s >&2"
        flags = ["--nodes=1", "--runtime=process", f"--data-dir={data_dir}", "--apply=objects.yaml"]
        command = [sys.executable, "-m", "apiserver", "run", *flags, "--", "sh", "-c", f"{wait} && kubectl logs {name}"]
        return subprocess.check_output(command, cwd=tmp_path, text=True, timeout=WAIT_S)

    run_pod("writer", "echo first >claim/file; echo second >node/file", "data")
    (tmp_path / "data").rename(tmp_path / "moved")
    assert run_pod("reader", "cat claim/file node/file", "moved") == "first\nsecond\n"
