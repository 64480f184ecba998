"""Volumes: the files in them, updates of these files, and the messages for volumes that cannot be mounted."""

from __future__ import annotations

import asyncio
import errno
import os
import stat
from pathlib import Path

import pytest

from apiserver.client import Object
from apiserver.config import ExtraMount
from apiserver.errors import ignoring, service_unavailable
from apiserver.nodes.pods.atomic_writer import File, write_files
from apiserver.nodes.pods.volume_files import Sources
from apiserver.sandbox.safe_open import make_dir, set_group
from tests.apiserver.real_nodes.kubelet.conftest import bound_pod, event_messages, state_of
from tests.helpers.signers import REFRESH_S, ROOTS, SIGNER, issue, trust_bundle
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.usefixtures("default_version")


def test_all_files_of_a_volume_change_at_once(tmp_path: Path):
    directory = tmp_path / "config"
    assert write_files(directory, {"a": File(b"1"), "sub/b": File(b"2", 0o600)})
    opened = (directory / "..data").resolve()
    assert ((directory / "a").readlink(), (directory / "sub").readlink()) == (Path("..data/a"), Path("..data/sub"))
    assert (directory / "sub/b").stat().st_mode & 0o777 == 0o600
    assert not write_files(directory, {"a": File(b"1"), "sub/b": File(b"2", 0o600)})
    assert write_files(directory, {"a": File(b"3"), "c": File(b"4")})
    assert {path.name: path.read_bytes() for path in directory.glob("[a-z]*")} == {"a": b"3", "c": b"4"}
    assert (opened != (directory / "..data").resolve(), opened.exists()) == (True, False)


def test_a_mount_point_with_the_name_of_a_new_file_hides_no_other_file(tmp_path: Path):
    (tmp_path / "a").mkdir()
    write_files(tmp_path, {"a": File(b"1"), "b": File(b"2")})
    assert (tmp_path / "a").is_dir()
    assert (tmp_path / "b").read_bytes() == b"2"


def test_if_the_disk_is_full_the_old_files_stay(tmp_path: Path, monkeypatch):
    write_files(tmp_path, {"a": File(b"1")})

    def fail(path: Path, content: bytes) -> None:
        raise OSError(errno.ENOSPC, "", str(path))

    monkeypatch.setattr(Path, "write_bytes", fail)
    with pytest.raises(OSError):
        write_files(tmp_path, {"a": File(b"2")})
    assert (tmp_path / "a").read_bytes() == b"1"
    assert len(list(tmp_path.iterdir())) == 3  # a, ..data and the directory that ..data links to


def test_a_sub_path_cannot_leave_its_volume(tmp_path: Path):
    (tmp_path / "secret").write_text("x")
    volume = tmp_path / "volume"
    volume.mkdir()
    (volume / "out").symlink_to(tmp_path)
    volume.chmod(0o777)
    assert make_dir(str(volume), "a/b") == "a/b"
    assert (volume / "a/b").stat().st_mode & 0o777 == 0o777  # as in Kubernetes, its users can write to it
    (volume / "current").symlink_to("a")
    assert make_dir(str(volume), "current/b") == "a/b"
    for path in ("out/secret", "../secret", "/etc"):
        with pytest.raises(PermissionError, match="escapes its volume"):
            make_dir(str(volume), path)


def mounted(runtime, name: str = "web") -> dict[str, Path]:
    """Maps the paths of the container's mounts to paths on the host."""
    mounts = runtime.configs[runtime.find(name).id].mounts
    return {each.container_path: Path(each.host_path, each.sub_path) for each in mounts}


def contents(directory: Path) -> dict[str, str]:
    """Maps the names of the files in a directory to their contents."""
    return {path.name: path.read_text() for path in directory.glob("[a-z]*")}


def volumes(*volumes: Object) -> Object:
    """Returns the arguments of `bound_pod` for these volumes, each mounted at "/NAME"."""
    mounts = [{"name": each["name"], "mountPath": f"/{each['name']}"} for each in volumes]
    return {"container": {"volumeMounts": mounts}, "volumes": list(volumes)}


async def test_a_config_map_volume_is_updated_with_its_config_map(api, client, runtime, start_kubelet, eventually):
    settings = {"metadata": {"name": "settings", "namespace": "default"}, "data": {"mode": "fast"}}
    await client.create("configmaps", settings)
    await start_kubelet()
    part = {"name": "config", "mountPath": "/part", "subPath": "mode"}
    spec = volumes({"name": "config", "configMap": {"name": "settings"}})
    spec["container"]["volumeMounts"].append(part)
    await client.create("pods", bound_pod(**spec))
    await eventually(lambda: "running" in state_of(api))
    found = mounted(runtime)
    assert (contents(found["/config"]), found["/part"].read_text()) == ({"mode": "fast"}, "fast")
    await client.patch("configmaps", "settings", {"data": {"mode": "slow", "more": "1"}}, "default")
    await eventually(lambda: contents(found["/config"]) == {"mode": "slow", "more": "1"})


@pytest.mark.parametrize("user", [0, 1000])
async def test_a_volume_is_still_updated_after_a_restart_of_the_kubelet(
    api, client, runtime, start_kubelet, eventually, user
):
    runtime.uses_sandbox = True  # a user other than root then gets a copy of the files
    await client.create("configmaps", {"metadata": {"name": "settings"}, "data": {"mode": "fast"}}, "default")
    await start_kubelet()
    spec = volumes({"name": "config", "configMap": {"name": "settings"}})
    await client.create("pods", bound_pod(securityContext={"runAsUser": user}, **spec))
    await eventually(lambda: "running" in state_of(api))
    directory = mounted(runtime)["/config"]

    await start_kubelet.end()
    await client.patch("configmaps", "settings", {"data": {"mode": "slow"}}, "default")
    await start_kubelet()
    await eventually(lambda: contents(directory) == {"mode": "slow"})
    await client.patch("configmaps", "settings", {"data": {"mode": "off"}}, "default")
    await eventually(lambda: contents(directory) == {"mode": "off"})


@pytest.mark.parametrize("deletions", [["configmaps"], ["pods", "configmaps"], ["configmaps", "pods"]], ids=str)
async def test_a_missing_config_map_is_logged_only_if_its_pod_stays(
    api, client, clock, runtime, start_kubelet, eventually, settle, caplog, deletions
):
    await client.create("configmaps", {"metadata": {"name": "shop", "namespace": "default"}, "data": {"a": "b"}})
    await start_kubelet()
    runtime.ignores_term = {"web"}
    await client.create("pods", bound_pod(**volumes({"name": "config", "configMap": {"name": "shop"}})))
    await eventually(lambda: "running" in state_of(api))
    for resource in deletions:
        await client.delete(resource, "shop", "default")
        await settle()
    clock.advance(10)
    await settle()
    assert contents(mounted(runtime)["/config"]) == {"a": "b"}
    message = 'failed to update volume config of pod default/shop: configmap "shop" not found'
    assert caplog.messages == ([] if "pods" in deletions else [message])


async def test_a_pod_waits_for_a_missing_config_map(api, client, start_kubelet, eventually):
    await start_kubelet()
    await client.create("pods", bound_pod(**volumes({"name": "config", "configMap": {"name": "settings"}})))
    text = 'FailedMount: MountVolume.SetUp failed for volume "config" : configmap "settings" not found'
    await eventually(lambda: text in event_messages(api))
    assert state_of(api) == {"waiting": {"reason": "ContainerCreating"}}
    await client.create("configmaps", {"metadata": {"name": "settings", "namespace": "default"}, "data": {}})
    await eventually(lambda: "running" in state_of(api), step_s=0.1)


@pytest.mark.parametrize(
    ("volume", "message"),
    [
        ({"nfs": {"server": "nas", "path": "/"}}, "volumes of type nfs are not supported"),
        (
            {"gitRepo": {"repository": "https://example.com/site.git"}},
            "git-repo volume plugin has been disabled; if necessary, it may be re-enabled by enabling the feature-gate "
            "`GitRepoVolumeDriver`",
        ),
    ],
)
async def test_a_pod_waits_if_its_volume_is_not_supported(api, client, start_kubelet, eventually, volume, message):
    await start_kubelet()
    await client.create("pods", bound_pod(**volumes({"name": "data", **volume})))
    text = f'FailedMount: MountVolume.SetUp failed for volume "data" : {message}'
    await eventually(lambda: text in event_messages(api))


async def test_trust_bundles_and_pod_certificates_are_mounted_and_follow_their_objects(
    api, client, clock, runtime, start_kubelet, eventually
):
    account = {"metadata": {"name": "default", "namespace": "default"}}
    with ignoring("AlreadyExists"):
        await client.create("serviceaccounts", account)
    await start_kubelet()
    bundle_source = {"clusterTrustBundle": {"name": "roots", "optional": True, "path": "roots"}}
    certificate_source = {
        "podCertificate": {"signerName": SIGNER, "keyType": "ED25519", "certificateChainPath": "chain"}
    }
    volume = {"name": "tls", "projected": {"sources": [bundle_source, certificate_source]}}
    await client.create("pods", bound_pod(**volumes(volume), securityContext={"fsGroup": os.getgid()}))

    async def sign() -> str:
        requests_resource = "certificates.k8s.io/v1/podcertificaterequests"
        async with asyncio.timeout(WAIT_S):
            while True:
                requests, _ = await client.list_all(requests_resource)
                for request in requests:
                    if not request.get("status"):
                        status = issue(request, clock.now_s())
                        await client.update_status(requests_resource, {**request, "status": status})
                        return status["certificateChain"]
                await asyncio.sleep(0)

    first = await sign()
    await eventually(lambda: "running" in state_of(api), step_s=0.1)
    directory = mounted(runtime)["/tls"]
    assert contents(directory) == {"roots": "", "chain": first}
    mode = (directory / "chain").stat().st_mode & 0o777  # The private key gets the same one.
    assert mode == (0o640 if os.getuid() == 0 else 0o644)
    await client.create("certificates.k8s.io/v1/clustertrustbundles", trust_bundle("roots", ROOTS[0]))
    await eventually(lambda: contents(directory)["roots"] == ROOTS[0])
    clock.advance(REFRESH_S)
    second = await sign()
    await eventually(lambda: contents(directory)["chain"] == second)


async def test_images_are_volumes_that_containers_can_only_read(api, client, runtime, start_kubelet, eventually):
    """Image volumes that no container mounts are not pulled."""
    await start_kubelet()
    runtime.registry.add("data:1")
    spec = volumes({"name": "data", "image": {"reference": "data:1", "pullPolicy": "Always"}})
    spec["volumes"].append({"name": "unused", "image": {"reference": "missing:1"}})
    await client.create("pods", bound_pod(**spec))
    await eventually(lambda: "running" in state_of(api))
    mounts = {each.container_path: each.read_only for each in runtime.configs[runtime.find("web").id].mounts}
    assert mounts["/data"] and "mount_image id of data:1" in runtime.calls
    await client.create("pods", bound_pod("other", **volumes({"name": "data", "image": {"reference": "missing:1"}})))
    await eventually(lambda: state_of(api, "other").get("waiting", {}).get("reason") == "ErrImagePull")
    text = 'Failed: Failed to pull image "missing:1": missing:1: not found'
    await eventually(lambda: text in event_messages(api))


async def test_recursive_read_only_mounts_are_rejected(api, client, start_kubelet, eventually):
    await start_kubelet()
    spec = volumes({"name": "data", "emptyDir": {}})
    spec["container"]["volumeMounts"][0] |= {"readOnly": True, "recursiveReadOnly": "Enabled"}
    await client.create("pods", bound_pod(**spec))
    await eventually(lambda: state_of(api).get("waiting", {}).get("reason") == "CreateContainerConfigError")
    assert "recursive read-only mode" in state_of(api)["waiting"]["message"]


async def test_a_watch_for_several_pods_continues_when_one_of_them_terminates(client, clock, eventually):
    await client.create("configmaps", {"metadata": {"name": "settings", "namespace": "default"}, "data": {"a": "1"}})
    changes: list[str] = []
    async with Sources(client, clock) as sources:
        where = "configmaps", "default", "settings"
        following = asyncio.create_task(sources.get_and_watch("new", lambda: changes.append("new"), *where))
        await asyncio.sleep(0)
        sources.unregister_pod("old")
        await eventually(following.done)
        assert following.result()["data"] == {"a": "1"}
        await client.patch("configmaps", "settings", {"data": {"a": "2"}}, "default")
        await eventually(lambda: changes == ["new"])


async def test_the_token_of_the_service_account_is_renewed(
    api, client, clock, runtime, start_kubelet, eventually, settle
):
    await start_kubelet()
    sources = [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
    ]
    await client.create("pods", bound_pod(**volumes({"name": "account", "projected": {"sources": sources}})))
    await eventually(lambda: "running" in state_of(api))
    directory = mounted(runtime)["/account"]
    first = contents(directory)
    assert (first["namespace"], first["token"].count(".")) == ("default", 2)
    clock.advance(2800)
    await settle()
    assert contents(directory) == first
    api.fail("serviceaccounts/default/token", service_unavailable("later"))
    await eventually(lambda: contents(directory)["token"] != first["token"], step_s=10)


@pytest.mark.parametrize(
    ("size_limit", "pod_limit", "size"), [("1Mi", "1Gi", 1 << 20), (None, "2Mi", 2 << 20), (None, None, 3 << 20)]
)
async def test_a_volume_in_memory_has_the_smallest_limit(
    client, runtime, start_kubelet, eventually, size_limit, pod_limit, size
):
    """The limits are the volume's sizeLimit, the pod's memory limit and the node's memory."""
    await start_kubelet(capacity={"memory": "3Mi"})
    cache = {"name": "cache", "emptyDir": {"medium": "Memory", **({"sizeLimit": size_limit} if size_limit else {})}}
    limits = {"resources": {"limits": {"memory": pod_limit}, "requests": {"memory": "0"}}} if pod_limit else {}
    mounts = [{"name": "cache", "mountPath": "/cache"}]
    await client.create("pods", bound_pod(container={**limits, "volumeMounts": mounts}, volumes=[cache]))
    await eventually(lambda: runtime.running() == ["web"])
    (mounted_with,) = [call for call in runtime.calls if call.startswith("mount_memory")]
    assert mounted_with.startswith(f"mount_memory size={size},mode=")


@pytest.mark.parametrize(("medium", "mode"), [("Memory", 0o1777), ("", 0o777)])
async def test_only_a_memory_volume_has_the_sticky_bit(client, runtime, start_kubelet, eventually, medium, mode):
    await start_kubelet()
    await client.create("pods", bound_pod(**volumes({"name": "cache", "emptyDir": {"medium": medium}})))
    await eventually(lambda: runtime.running() == ["web"])
    assert stat.S_IMODE(mounted(runtime)["/cache"].stat().st_mode) == mode
    assert any(",mode=1777," in call for call in runtime.calls) == (medium == "Memory")


async def test_the_group_of_a_pod_can_read_its_files(api, client, runtime, start_kubelet, eventually):
    """Only root can assign files to the group. A kubelet of another user makes them readable for all."""
    await client.create("secrets", {"metadata": {"name": "key", "namespace": "default"}, "stringData": {"a": "b"}})
    await start_kubelet()
    secret = {"name": "data", "secret": {"secretName": "key", "defaultMode": 0o400}}
    await client.create("pods", bound_pod(**volumes(secret), securityContext={"fsGroup": 2000}))
    await eventually(lambda: "running" in state_of(api))
    found = (mounted(runtime)["/data"] / "a").stat()
    assert (found.st_mode & 0o777, found.st_gid) == ((0o440, 2000) if os.getuid() == 0 else (0o444, os.getgid()))


async def test_directories_of_the_node_can_be_mounted(api, client, runtime, start_kubelet, eventually, tmp_path):
    (tmp_path / "data").mkdir()
    await start_kubelet(extra_mounts=[ExtraMount(str(tmp_path), str(tmp_path))])
    host_path = {"name": "data", "hostPath": {"path": str(tmp_path / "data"), "type": "Directory"}}
    await client.create("pods", bound_pod(**volumes({"name": "scratch", "emptyDir": {}}, host_path)))
    await eventually(lambda: "running" in state_of(api))
    assert (mounted(runtime)["/data"], mounted(runtime)["/scratch"].is_dir()) == (tmp_path / "data", True)
    os.mkfifo(tmp_path / "pipe")  # Opening it would block until another process writes to it.
    pipe = {"name": "data", "hostPath": {"path": str(tmp_path / "pipe"), "type": "FileOrCreate"}}
    await client.create("pods", bound_pod("pipe", **volumes(pipe)))
    text = f'volume "data" : hostPath type check failed: {tmp_path / "pipe"} is not a file'
    await eventually(lambda: any(text in message for message in event_messages(api)))
    missing = {"name": "data", "hostPath": {"path": "/no/such/directory", "type": "Directory"}}
    await client.create("pods", bound_pod("bad", **volumes(missing)))
    text = (
        'MountVolume.SetUp failed for volume "data" : hostPath type check failed: /no/such/directory is not a directory'
    )
    await eventually(lambda: f"FailedMount: {text}" in event_messages(api))


@pytest.mark.parametrize(
    ("kind", "file_type"),
    [
        ("Directory", stat.S_IFDIR),
        ("File", stat.S_IFREG),
        ("Socket", stat.S_IFSOCK),
        ("", stat.S_IFDIR),
        ("DirectoryOrCreate", stat.S_IFDIR),
        ("FileOrCreate", stat.S_IFREG),
    ],
)
async def test_the_type_of_a_host_path_is_checked_on_the_node(
    api, client, runtime, start_kubelet, eventually, tmp_path, kind, file_type
):
    """The host has a file of the right type at this path, but the node has none."""
    path = tmp_path / "mine"
    path.mkdir() if file_type == stat.S_IFDIR else os.mknod(path, file_type | 0o600)
    await start_kubelet()
    await client.create("pods", bound_pod(**volumes({"name": "data", "hostPath": {"path": str(path), "type": kind}})))
    if kind in ("Directory", "File", "Socket"):
        await eventually(lambda: any("hostPath type check failed" in message for message in event_messages(api)))
        return
    await eventually(lambda: "running" in state_of(api))
    created = mounted(runtime)["/data"]
    assert (created, stat.S_IFMT(created.stat().st_mode)) == (Path(f"{tmp_path}/node/files{path}"), file_type)


async def test_drivers_do_not_see_the_secrets_of_pods(api, client, runtime, start_kubelet, eventually):
    """In their pods, the kubelet's directory contains only what is for drivers."""
    await start_kubelet()
    await client.create("pods", bound_pod(**volumes({"name": "kubelet", "hostPath": {"path": "/var/lib/kubelet"}})))
    await eventually(lambda: "running" in state_of(api))
    directory = mounted(runtime)["/kubelet"]
    assert "plugins_registry" in os.listdir(directory)
    assert not {"pods", "logs"} & set(os.listdir(directory))


async def test_containers_cannot_write_to_a_directory_that_the_kubelet_updates(
    runtime, start_kubelet, client, eventually, api
):
    """A symlink in the place of a directory would lead the kubelet to other files of the host."""
    await start_kubelet()
    field = {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}
    own = [{"name": "about", "downwardAPI": {"items": [field]}}, {"name": "scratch", "emptyDir": {}}]
    await client.create("pods", bound_pod(**volumes(*own)))
    await eventually(lambda: "running" in state_of(api))
    mounts = {each.container_path: each.read_only for each in runtime.configs[runtime.find("web").id].mounts}
    assert (mounts["/about"], mounts["/scratch"]) == (True, False)


async def test_a_pvc_mounts_the_directory_of_its_persistent_volume(
    api, client, runtime, start_kubelet, eventually, tmp_path
):
    await start_kubelet()
    size = {"storage": "1Gi"}
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    claim_spec = {**common, "resources": {"requests": size}, "volumeName": "disk"}
    others = {"namespace": "other", "name": "mine", "uid": "u"}
    volume_spec = {**common, "capacity": size, "hostPath": {"path": "/disk"}, "claimRef": others}
    await client.create("persistentvolumes", {"metadata": {"name": "disk"}, "spec": volume_spec})
    await client.create("pods", bound_pod(**volumes({"name": "data", "persistentVolumeClaim": {"claimName": "mine"}})))
    await eventually(lambda: any('persistentvolumeclaim "mine" not found' in text for text in event_messages(api)))
    await client.create(
        "persistentvolumeclaims", {"metadata": {"name": "mine", "namespace": "default"}, "spec": claim_spec}
    )
    # Any PVC can name the PersistentVolume of another.
    await eventually(lambda: any('persistentvolumeclaim "mine" is not bound' in text for text in event_messages(api)))
    claim = await client.get("persistentvolumeclaims", "mine", "default")
    own = {field: claim["metadata"][field] for field in ("namespace", "name", "uid")}
    await client.patch("persistentvolumes", "disk", {"spec": {"claimRef": own}})
    await eventually(lambda: "running" in state_of(api), step_s=0.1)
    assert mounted(runtime)["/data"] == tmp_path / "node/files/disk"


@pytest.mark.skipif(os.getuid() != 0, reason="these tests do not run as root")
def test_the_group_of_a_pod_is_not_applied_through_a_symlink(tmp_path):
    volume = tmp_path / "volume"
    volume.mkdir()
    (volume / "link").symlink_to(tmp_path)
    assert set_group(str(volume), 999)
    with pytest.raises(OSError, match="is a symlink"):
        set_group(str(volume), 999, "link")
    assert tmp_path.stat().st_gid != 999
