"""The stand-in for kind: its clusters look like kind's, and it edits a kubeconfig without harm to other entries."""

from __future__ import annotations

import json
import os
import sys
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import click
import pytest
import yaml

from apiserver.cli.kind import kubeconfig as kubeconfigs
from apiserver.cli.kind.commands import kind as kind_command
from apiserver.cli.kind.commands import main
from apiserver.cli.kind.config import KindError, check_supported, find_version, read_config
from apiserver.cli.kind.launcher import Launcher
from apiserver.cluster.kubeconfig import build_kubeconfig
from tests.apiserver.cli.stand_in import Kind
from tests.helpers import builders
from tests.helpers.open_watch import End, OpenWatch
from tests.helpers.processes import kill_and_wait
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.skipif(os.name != "posix", reason="the stand-in is a shell script")

HEADER = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n"
THREE_NODES = f"""{HEADER}
name: shop
nodes:
- role: control-plane
- role: worker
  labels: {{release: 1.10, ready: true}}
- role: worker
"""
REAL_KIND = """\
apiVersion: v1
clusters:
- cluster:
    server: https://127.0.0.1:40001
  name: kind-real
contexts:
- context:
    cluster: kind-real
    namespace: "1e3"
    user: kind-real
  name: kind-real
kind: Config
users:
- name: kind-real
  user:
    auth-provider:
      config:
        expiry: 2026-01-02T03:04:05Z
        prompt: "y"
"""
"""The entries of a real kind cluster, with values that PyYAML would write in a way that Go reads differently."""
CLAIM_AND_POD = """
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: web},
 spec: {containers: [{name: web, image: nginx}], volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}
"""


def build_patch(kind: str, flags: str) -> str:
    return f"kubeadmConfigPatches: ['{{kind: {kind}Configuration, nodeRegistration: {{kubeletExtraArgs: {flags}}}}}']"


@pytest.fixture
def kind(tmp_path: Path) -> Iterator[Kind]:
    kind = Kind(tmp_path)
    yield kind
    if kind.list_state():
        kind.invoke("delete clusters --all")


def add(files: list[Path], name: str, url: str = "https://127.0.0.1:1") -> None:
    kubeconfigs.add_cluster(files, name, kubeconfigs.rename_entries(build_kubeconfig(url), name))


def list_contexts(path: Path) -> list[str]:
    return [context["name"] for context in yaml.safe_load(path.read_text()).get("contexts", ())]


# -- clusters -----------------------------------------------------------------------------------------------------------


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="real nodes need Linux")
def test_only_the_node_with_an_extra_mount_reaches_the_host(kind: Kind) -> None:
    config = HEADER + "nodes: [{}, {role: worker, extraMounts: [{hostPath: ./out, containerPath: /data}]}]"
    created = kind("create cluster --config -", config, KVCLUSTER_KIND_OPTIONS="--runtime process --delays fast")
    assert created.returncode == 0, created.stderr
    for node in ("kind-control-plane", "kind-worker"):
        command = ["sh", "-c", f"touch $POD_ROOT/data/{node}"]
        container = builders.container(command=command, volumeMounts=[{"name": "data", "mountPath": "/data"}])
        volume = {"name": "data", "hostPath": {"path": "/data"}}
        pod = builders.pod(node, nodeName=node, restartPolicy="Never", containers=[container], volumes=[volume])
        kind.kubectl("create --filename=-", json.dumps(pod))
    kind.kubectl(f"wait pods --all --for=jsonpath={{.status.phase}}=Succeeded --timeout={WAIT_S}s")
    assert kind("delete cluster").returncode == 0
    assert os.listdir(kind.home / "out") == ["kind-worker"]


@pytest.mark.integration
def test_a_cluster_looks_like_one_of_kind(kind: Kind) -> None:
    created = kind("create cluster --config - --image kindest/node:v1.34.0@sha256:0123 --wait 1m", THREE_NODES)
    assert (created.returncode, created.stdout) == (0, ""), created.stderr
    assert "Kubernetes 1.34.3" in created.stderr
    assert "No image is run" in created.stderr
    assert yaml.safe_load(kind.kubeconfig.read_text())["current-context"] == "kind-shop"
    assert (
        kind.invoke("get nodes", KIND_CLUSTER_NAME="shop").stdout == "shop-control-plane\nshop-worker\nshop-worker2\n"
    )

    objects = kind.list_objects("nodes,storageclasses,deployments,daemonsets,pods,apiservices --all-namespaces")
    control_plane, worker = objects["Node/shop-control-plane"], objects["Node/shop-worker"]
    assert control_plane["spec"]["taints"] == [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]
    assert worker["status"]["nodeInfo"]["kubeletVersion"] == "v1.34.3"
    own_labels = {key: value for key, value in worker["metadata"]["labels"].items() if "kubernetes.io/" not in key}
    assert own_labels == {"release": "1.10", "ready": "true"}
    assert not [key for key in worker["metadata"]["labels"] if "topology" in key]
    assert objects["StorageClass/standard"]["provisioner"] == "rancher.io/local-path"
    assert objects["Deployment/coredns"]["status"]["readyReplicas"] == 2
    assert objects["DaemonSet/kube-proxy"]["status"]["numberReady"] == 3
    assert objects["Pod/etcd-shop-control-plane"]["spec"]["nodeName"] == "shop-control-plane"
    proxy = next(obj for name, obj in objects.items() if name.startswith("Pod/kube-proxy"))
    started_at = proxy["status"]["containerStatuses"][0]["state"]["running"]["startedAt"]
    assert started_at > proxy["metadata"]["creationTimestamp"], "the delays are not realistic"  # in whole seconds
    assert "APIService/v1.apps" in objects
    assert not [name for name in objects if "metrics" in name]

    kind.kubectl("create --validate=false --filename=-", CLAIM_AND_POD)
    kind.kubectl("wait pvc/data --for=jsonpath={.status.phase}=Bound")
    with pytest.raises(AssertionError, match="Forbidden"):
        kind.kubectl("get pods --as=system:serviceaccount:default:default")

    kind.kubectl("run local --image=shop:dev --image-pull-policy=Never")
    kind.kubectl("wait pod/local --for=jsonpath={.status.containerStatuses[0].state.waiting.reason}=ErrImageNeverPull")
    loaded = kind.invoke("load docker-image shop:dev --name shop")
    assert (loaded.exit_code, "No image is run" in loaded.stderr) == (0, True)
    kind.kubectl("wait pod/local --for=condition=Ready")

    (kind.home / "manifest.json").write_text(json.dumps([{"RepoTags": ["example.com/tool:1"]}]))
    with tarfile.open(kind.home / "tool.tar", "w") as archive:
        archive.add(kind.home / "manifest.json", "manifest.json")
    assert kind.invoke("load image-archive tool.tar --name shop --nodes shop-worker").exit_code == 0
    nodes = kind.list_objects("nodes")
    assert [name for name, node in nodes.items() if "example.com/tool:1" in str(node)] == ["Node/shop-worker"]
    assert "is not an image archive" in kind.invoke("load image-archive manifest.json --name shop").stderr

    watch = OpenWatch(kind.find_store_url())
    deleted = kind("delete cluster --name shop")
    assert deleted.returncode == 0
    assert 'The data of cluster "shop" was in memory, and is lost.\n' in deleted.stderr
    assert watch.read_end() is End.AT_ONCE
    assert list_contexts(kind.kubeconfig) == []
    assert not kind.list_state()


def test_each_command_for_one_cluster_takes_its_name_from_the_flag_or_else_the_variable(monkeypatch) -> None:
    monkeypatch.setenv("KIND_CLUSTER_NAME", "exported")
    verbs = {name: verb for name, verb in kind_command.commands.items() if isinstance(verb, click.Group)}
    for verb_name, verb in verbs.items():
        for noun, command in verb.commands.items():
            if noun == "clusters":  # `get clusters` and `delete clusters` are not for one cluster
                continue
            for flags, name in ([], "exported"), (["--name=flagged"], "flagged"):
                context = command.make_context(noun, flags, resilient_parsing=True)
                assert context.params["name"] == name, f"kind {verb_name} {noun}"


@pytest.mark.integration
def test_concurrent_commands_create_each_name_once(kind: Kind) -> None:
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(kind, [f"create cluster --name {name}" for name in "aab"]))
    failures = [result.stderr for result in results if result.returncode]
    assert len(failures) == 1
    assert 'node(s) already exist for a cluster with the name "a"' in failures[0]
    assert sorted(list_contexts(kind.kubeconfig)) == ["kind-a", "kind-b"]
    assert kind.invoke("get clusters").stdout == "a\nb\n"
    kind.kubectl("get node a-control-plane --context kind-a")


@pytest.mark.integration
def test_a_cluster_that_has_died_is_replaced(kind: Kind) -> None:
    assert kind("create cluster").returncode == 0
    (directory,) = kind.list_state()
    kill_and_wait(json.loads((directory / "cluster.json").read_text())["members"][0]["pid"])
    assert kind.invoke("get clusters").stdout == ""
    assert kind.invoke("export logs logs").stdout == "logs\n"
    assert kind("create cluster", KVCLUSTER_KIND_OPTIONS="--kubernetes-version 1.35").returncode == 0
    node = kind.list_objects("nodes")["Node/kind-control-plane"]
    assert node["status"]["nodeInfo"]["kubeletVersion"].startswith("v1.35.")
    assert "taints" not in node["spec"]
    assert kind.invoke("export kubeconfig --kubeconfig other").exit_code == 0
    assert (kind.home / "other").read_text() == kind.invoke("get kubeconfig").stdout


@pytest.mark.integration
@pytest.mark.parametrize(
    ("arguments", "config", "options", "message"),
    [
        ("--image kindest/node:v1.28.0", "", "", "but not 1.28"),
        ("", "", "--nodes 5", "KVCLUSTER_KIND_OPTIONS: No such option"),
        ("", "featureGates: {Teleport: true}", "", "Teleport"),
        ("", "nodes: [{labels: {a: 'no spaces'}}]", "", "Invalid value"),
        ("", "nodes: [{extraMounts: [{hostPath: /, containerPath: /host}]}]", "", "--ignore-field extraMounts"),
        ("", "networking: {disableDefaultCNI: true}", "--runtime process", "--ignore-field disableDefaultCNI"),
    ],
)
def test_a_failed_start_leaves_nothing(kind: Kind, arguments: str, config: str, options: str, message: str) -> None:
    result = kind.invoke(f"create cluster --config - {arguments}", HEADER + config, KVCLUSTER_KIND_OPTIONS=options)
    assert result.exit_code == 1
    assert result.stderr.splitlines()[-1].startswith("ERROR: failed to create cluster: ")
    assert message in result.stderr
    assert not kind.list_state()
    assert not kind.kubeconfig.exists()


@pytest.mark.integration
def test_an_invalid_name_leaves_nothing(kind: Kind) -> None:
    """It runs the script, which prepares the process of the cluster before the command line is checked."""
    result = kind("create cluster --name ..")
    assert result.returncode == 1
    assert result.stderr.splitlines()[-1].startswith("ERROR: failed to create cluster: ")
    assert "no valid node name" in result.stderr
    assert not kind.list_state()
    assert not kind.kubeconfig.exists()


@pytest.mark.parametrize(
    ("arguments", "code", "out", "err"),
    [
        ("version", 0, "kind v0.31.0+kvcluster ", ""),
        ("-q version", 0, "0.31.0+kvcluster\n", ""),
        ("get clusters", 0, "", "No kind clusters found."),
        ("get nodes -n=a -v 3", 0, "", 'No kind nodes found for cluster "a".'),
        ("get kubeconfig", 1, "", "ERROR: could not locate any control plane nodes for cluster named 'kind'."),
        ("get kubeconfig --internal", 1, "", "does not support --internal"),
        ("load docker-image a", 1, "", 'ERROR: no nodes found for cluster "kind"'),
        ("export logs", 1, "", 'ERROR: unknown cluster "kind"'),
        ("build node-image --type source", 1, "", "does not support `kind build`"),
        ("create", 1, "", "ERROR: Subcommand is required"),
        ("create cluster --wait 5", 1, "", ' --wait: "5" is not a duration'),
        ("create cluster --name A", 1, "", "'A' is not a valid cluster name"),
        ("create cluster --name real", 1, "", "probably those of a real kind cluster"),
        ("delete cluster", 0, "", 'Deleting cluster "kind" ...'),
        ("delete cluster --name real", 0, "", 'keeps its entries "kind-real"'),
        ("delete clusters", 1, "", "ERROR: no cluster names provided"),
    ],
)
def test_commands_without_a_cluster(
    arguments: str, code: int, out: str, err: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    kubeconfig = tmp_path / "config"
    kubeconfig.write_text(REAL_KIND)
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    assert main(tmp_path / "state", arguments.split()) == code
    printed = capsys.readouterr()
    assert printed.out.startswith(out) if out else not printed.out
    assert err in printed.err
    assert kubeconfig.read_text() == REAL_KIND


# -- the config file ----------------------------------------------------------------------------------------------------


def test_fields_become_flags() -> None:
    fields = """
featureGates: {HPAScaleToZero: true}
runtimeConfig: {batch/v1: "false"}
networking: {apiServerPort: 6444, serviceSubnet: 10.97.0.0/16, ipFamily: ipv4, disableDefaultCNI: false, dnsSearch: []}
"""
    config = read_config((HEADER + fields).encode(), "", "")
    assert [node.name for node in config.nodes] == ["kind-control-plane"]
    assert config.unsupported == []
    assert config.flags == [
        "--feature-gates=HPAScaleToZero=true",
        "--runtime-config=batch/v1=false",
        "--port=6444",
        "--service-cluster-ip-range=10.97.0.0/16",
    ]


def test_the_field_decides_what_a_value_means() -> None:
    fields = """
featureGates: {HPAScaleToZero: yes}
nodes:
- &first
  labels: {version: 1.10, spot: no, 010: ~}
  extraPortMappings: [{containerPort: 0x50}]
- role: worker
  <<: [*first, {role: control-plane}]
"""
    config = read_config((HEADER + fields).encode(), "", "")
    assert config.flags == ["--feature-gates=HPAScaleToZero=true"]
    assert [node.role for node in config.nodes] == ["control-plane", "worker"]
    for node in config.nodes:
        assert node.labels == {"version": "1.10", "spot": "no", "010": ""}
        assert [port.container_port for port in node.ports] == [80]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "unknown apiVersion"),
        ("[", "unable to decode config"),
        ("a: &a [*a]", "contains itself"),
        (
            "a0: &a0 {k: v}\n" + "".join(f"a{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(20)),
            "excessive aliasing",
        ),
        # kind 0.31 rejects these four too.
        (HEADER + "name: a\nname: b", 'line 4: mapping key "name" already defined'),
        (HEADER + "nodes: [{extraPortMappings: [{containerPort: '80'}]}]", "containerPort must be a whole number"),
        (HEADER + "networking: {disableDefaultCNI: 'false'}", "disableDefaultCNI must be true or false"),
        (HEADER + "featureGates: {HPAScaleToZero: maybe}", "featureGates.HPAScaleToZero must be true or false"),
        (HEADER + "nodes:\n\t- role: worker", "line 4: .*indent with spaces"),
        (HEADER + "nodez: []", "field nodez not found in type v1alpha4.Cluster"),
        (HEADER + "nodes: 3", "field nodes must be a list"),
        (HEADER + "nodes: [worker]", "must be a mapping"),
        (HEADER + "nodes: [{role: worker}]", "must have at least one control-plane node"),
        (HEADER + "nodes: [{role: master}]", '"master" is not a valid node role'),
        (HEADER + "nodes: [{labels: {a: [b]}}]", "labels.a must be a single value"),
        (HEADER + "nodes: [{image: 'localhost:5000/node'}]", "names no Kubernetes version"),
        (HEADER + "nodes: [{image: 'kindest/node:v1.28.15'}]", "but not 1.28"),
        (HEADER + "nodes: [{image: 'localhost:5000/node:v1.33.1-cuda'}]", "--kubernetes-version 1.34"),
        (HEADER + "nodes: [{image: 'a:v1.34.0'}, {image: 'a:v1.35.0'}]", "not 1.34 and 1.35"),
        (HEADER + "nodes: [{extraMounts: [{hostPath: /a}]}]", "needs a hostPath and a containerPath"),
        (HEADER + "nodes: [{extraMounts: [{hostPath: a, containerPath: /a, readOnly: 2}]}]", "must be true or false"),
        (
            HEADER + "nodes: [{extraMounts: [{hostPath: a, containerPath: /a, propagation: Bidirectional}]}]",
            "propagation",
        ),
        (HEADER + "networking: {disableDefaultCNI: true}", "--ignore-field disableDefaultCNI"),
        (HEADER + "nodes: [{extraPortMappings: [{containerPort: 80}]}]", "simulated nodes have no ports"),
        (HEADER + "nodes: [{extraPortMappings: [{containerPort: 65536}]}]", "invalid port number: 65536"),
        (HEADER + "nodes: [{extraPortMappings: [{containerPort: 80, protocol: http}]}]", "unknown protocol"),
        (HEADER + "kubeadmConfigPatches: ['kind: ClusterConfiguration']", "only node-labels"),
        (HEADER + build_patch("Init", "{node-labels: a=b, max-pods: 5}"), "only node-labels"),
        (HEADER + build_patch("Init", "{node-labels: a=b}, taints: []"), "only node-labels"),
        (HEADER + build_patch("Init", "{node-labels: a}"), "KEY=VALUE"),
    ],
)
def test_a_config_that_cannot_be_honored_is_rejected(content: str, message: str) -> None:
    def plan() -> None:
        config = read_config(content.encode(), "", "")
        check_supported(config, ["extraMounts"])
        find_version(config)

    with pytest.raises(KindError, match=message):
        plan()


# -- the kubeconfig -----------------------------------------------------------------------------------------------------


def test_other_entries_keep_their_text_and_a_symlink_stays(tmp_path: Path) -> None:
    target, link = tmp_path / "target", tmp_path / "link"
    target.write_text(REAL_KIND)
    link.symlink_to(target)
    add([link], "a")
    add([link], "a", "https://127.0.0.1:2")
    merged = yaml.safe_load(target.read_text())
    assert [entry["cluster"]["server"] for entry in merged["clusters"]][1:] == ["https://127.0.0.1:2"]
    assert (merged["current-context"], target.stat().st_mode & 0o777) == ("kind-a", 0o600)
    kubeconfigs.remove_cluster([link], "a")
    assert target.read_text() == REAL_KIND
    assert sorted(tmp_path.iterdir()) == [link, target]


def test_the_current_context_is_cleared_only_with_its_own_cluster(tmp_path: Path) -> None:
    path = tmp_path / "config"
    add([path], "old")
    add([path], "current")
    kubeconfigs.remove_cluster([path], "old")
    assert yaml.safe_load(path.read_text()).get("current-context") == "kind-current"
    kubeconfigs.remove_cluster([path], "current")
    assert "current-context" not in yaml.safe_load(path.read_text())


def test_the_first_existing_file_gets_the_entries_or_else_the_last(tmp_path: Path) -> None:
    first, second, last = files = [tmp_path / "first", tmp_path / "second", tmp_path / "new" / "last"]
    add(files, "a")
    second.write_text(json.dumps({"clusters": None, "contexts": []}))
    add(files, "b")
    assert (first.exists(), list_contexts(second), list_contexts(last)) == (False, ["kind-b"], ["kind-a"])
    kubeconfigs.remove_cluster(files, "a")
    assert (first.exists(), list_contexts(second), list_contexts(last)) == (False, ["kind-b"], [])


@pytest.mark.parametrize("content", [REAL_KIND, "users: [{name: kind-real}]", "clusters: 5", "{", "text"])
def test_a_file_with_foreign_entries_or_errors_is_neither_changed_nor_hidden(content: str, tmp_path: Path) -> None:
    first, second = files = [tmp_path / "first", tmp_path / "second"]
    first.touch()
    second.write_text(content)
    with pytest.raises(KindError, match="second"):
        add(files, "real")
    assert (first.read_text(), second.read_text()) == ("", content)


def test_concurrent_edits_lose_nothing_and_respect_the_lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "config"
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: add([path], name), "abcd"))
    assert sorted(list_contexts(path)) == ["kind-a", "kind-b", "kind-c", "kind-d"]

    monkeypatch.setattr(kubeconfigs, "LOCK_TIMEOUT_S", kubeconfigs.LOCK_POLL_S)
    (tmp_path / "config.lock").touch()
    with pytest.raises(KindError, match=r"config\.lock exists"):
        add([path], "e")
    assert (tmp_path / "config.lock").exists()


@pytest.mark.integration
def test_a_prepared_process_exits_silently_if_the_command_dies(capfd: pytest.CaptureFixture[str]) -> None:
    launcher = Launcher()
    launcher.prepare()
    with open(os.devnull) as lock:
        child = launcher.take(lock.fileno())
    launcher.close()  # must not kill a process that was taken
    child.close_lifeline()
    with child.stdout:
        assert (child.stdout.read(), child.join(), capfd.readouterr().err) == (b"", 1, "")


def test_a_patch_labels_the_nodes_that_read_its_document() -> None:
    init = build_patch("Init", '{node-labels: "ingress-ready=true,disk="}')
    join = build_patch("Join", "[{name: node-labels, value: joined=yes}]")
    config = read_config(f"{HEADER}{join}\nnodes: [{{{init}}}, {{role: worker, {init}}}]".encode(), "", "")
    assert [node.labels for node in config.nodes] == [{"ingress-ready": "true", "disk": ""}, {"joined": "yes"}]
    assert not config.unsupported
