"""A blank or invalid argument never widens what a command changes. The rules are those of kubectl and client-go."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers import builders

INVALID_NAMES = ["a/b", "..", "50%"]


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as cluster:
        yield cluster


@pytest.fixture
def kube(running: LocalCluster) -> LocalCluster:
    running.reset()
    return running


def secret(name: str, **metadata: object) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, **metadata}}


@pytest.mark.parametrize("selector", ["", " ", "\n"])
def test_a_write_rejects_a_blank_selector(kube: LocalCluster, selector: str):
    stored = kube.apply(secret("db"))
    for write, arguments in [(kube.delete, []), (kube.patch, [{}]), (kube.set_status, [{}]), (kube.scale, [0])]:
        with pytest.raises(ValueError, match="is blank.*!no-such-label"):
            write("secrets", *arguments, label_selector=selector)
    assert kube.list("secrets", namespace="", label_selector="") == stored

    kube.delete("secrets", label_selector="!no-such-label")
    assert kube.list("secrets") == []


@pytest.mark.parametrize("command", ["apply", "create", "install"])
def test_a_blank_namespace_in_a_manifest_counts_as_omitted(kube: LocalCluster, command: str):
    write = getattr(kube, command)
    write([secret("empty", namespace=""), secret("null", namespace=None)])
    write(secret("from-argument", namespace=""), namespace="kube-public")
    write([secret("from-manifest", namespace="kube-public"), secret("from-neither")], namespace="")
    assert {obj["metadata"]["name"]: obj["metadata"]["namespace"] for obj in kube.list("secrets")} == {
        "empty": "default",
        "null": "default",
        "from-neither": "default",
        "from-argument": "kube-public",
        "from-manifest": "kube-public",
    }


def test_a_blank_namespace_is_the_default_for_one_object_and_all_for_a_list(kube: LocalCluster):
    own, other = kube.apply([secret("db"), secret("db", namespace="kube-public")])
    assert kube.get("secret/db", namespace="") == kube.wait("secret/db", namespace="") == own
    assert kube.wait("secrets", label_selector="", namespace="", count=2) == [own, other]
    kube.delete("secret/db", namespace="")
    assert kube.list("secrets", namespace="") == [other]


@pytest.mark.parametrize("name", INVALID_NAMES)
def test_an_invalid_name_is_an_error_and_not_an_absent_object(kube: LocalCluster, name: str):
    for command in (kube.get, kube.delete, kube.wait):
        with pytest.raises(ValueError, match="invalid namespace"):
            command("secret/db", namespace=name)
        with pytest.raises(ValueError, match="invalid resource name|is not an object reference"):
            command(f"secret/{name}")


def test_a_name_may_contain_the_syntax_of_a_field_selector(kube: LocalCluster):
    name = "cn=a,ou=b@example.com"
    kube.apply({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": name}})
    assert kube.events(f"role/{name}") == []
    with pytest.raises(TimeoutError):
        kube.wait(f"role/{name}", "deleted", timeout_s=0.01)


@pytest.mark.parametrize("name", INVALID_NAMES)
def test_an_invalid_name_in_a_stored_reference_stops_no_controller(kube: LocalCluster, name: str):
    def owned(dependent: str, owner: str) -> Object:
        return secret(dependent, ownerReferences=[{"apiVersion": "v1", "kind": "Secret", "name": owner, "uid": owner}])

    def volume(volume_name: str, **spec: object) -> Object:
        spec |= {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"}}
        return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume_name}, "spec": spec}

    mounting = builders.pod("mounting")
    mounting["spec"]["volumes"] = [{"name": "v", "configMap": {"name": name, "optional": True}}]
    mounting["spec"]["containers"][0]["volumeMounts"] = [{"name": "v", "mountPath": "/v"}]
    token = secret("token", annotations={"kubernetes.io/service-account.name": name})
    token["type"] = "kubernetes.io/service-account-token"
    claimed = volume("claimed", claimRef={"namespace": name, "name": name, "uid": "1"})
    kube.create([owned("kept", name), mounting, token, claimed])
    kube.advance(minutes=1)

    kube.create([owned("collected", "absent"), volume("free")])
    kube.advance(seconds=5)
    # Nobody could look up the owners of these two, so it is unknown whether they are garbage.
    assert [obj["metadata"]["name"] for obj in kube.list("secrets")] == ["kept", "token"]
    assert kube.get("pv/free")["status"]["phase"] == "Available"
    assert kube.get("pod/mounting")["status"]["phase"] == "Running"


def test_an_automatic_clock_does_not_chase_the_retries_for_an_invalid_name():
    owner = {"apiVersion": "v1", "kind": "Secret", "name": "a/b", "uid": "1"}
    with LocalCluster(time="auto") as kube:
        kube.create(secret("kept", ownerReferences=[owner]))
        kube.settle()
        assert kube.get("secret/kept") is not None


@pytest.mark.parametrize("name", INVALID_NAMES)
def test_a_pod_whose_job_has_an_invalid_name_loses_its_finalizer(kube: LocalCluster, name: str):
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": "1", "controller": True}
    pod = builders.pod("orphan")
    pod["metadata"] |= {"ownerReferences": [owner], "finalizers": ["batch.kubernetes.io/job-tracking"]}
    kube.create(pod)
    kube.advance(seconds=5)
    assert not kube.get("pod/orphan")["metadata"].get("finalizers")
