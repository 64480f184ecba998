"""The configuration of containers: environment variables, hosts file, sub-paths and user."""

from __future__ import annotations

from base64 import b64encode

import pytest

from apiserver.client import Object
from apiserver.nodes.pods import check_user, expand_sub_path
from apiserver.nodes.pods.environment import build_environment, expand, service_variables
from apiserver.nodes.pods.hosts import hosts_file
from apiserver.nodes.pods.pod_fields import DownwardApiSource, field_value
from apiserver.nodes.runtime import RuntimeFailure
from tests.helpers import builders

POD: Object = {
    "metadata": {"name": "shop-0", "namespace": "prod", "uid": "u1", "labels": {"app": "shop", "a": 'say "hi"\n'}},
    "spec": {"nodeName": "n1", "serviceAccountName": "seller", "containers": [{"name": "web"}]},
}
FACTS = DownwardApiSource(POD, "10.1.0.2", "192.0.2.1", {"cpu": "4", "memory": "8Gi"})
OBJECTS = {
    ("configmaps", "prod", "settings"): {"data": {"mode": "fast", "size": "3"}},
    ("secrets", "prod", "key"): {"data": {"word": b64encode(b"sesame").decode()}},
}


async def find(resource: str, namespace: str, name: str) -> Object | None:
    return OBJECTS.get((resource, namespace, name))


async def variables(*env: Object, **container: object) -> dict[str, str]:
    return await build_environment(FACTS, {"name": "web", "env": list(env), **container}, [], find)


@pytest.mark.parametrize(
    ("text", "expanded"),
    [("$(A)/x", "1/x"), ("$(B)", "$(B)"), ("$$(A)", "$(A)"), ("$A $", "$A $"), ("$(A)$(A)", "11"), ("$$$(A)", "$1")],
)
def test_references_to_variables_are_expanded(text: str, expanded: str):
    assert expand(text, {"A": "1"}) == expanded


async def test_each_object_is_read_once_for_all_variables_of_a_container():
    read = []

    async def find_and_count(resource: str, namespace: str, name: str) -> Object | None:
        read.append(resource)
        return await find(resource, namespace, name)

    env = [
        {"name": key, "valueFrom": {"configMapKeyRef": {"name": "settings", "key": key}}} for key in ("mode", "size")
    ]
    env.append({"name": "mode", "valueFrom": {"secretKeyRef": {"name": "settings", "key": "mode", "optional": True}}})
    environment = await build_environment(FACTS, {"name": "web", "env": env}, [], find_and_count)
    assert environment == {"mode": "fast", "size": "3"}
    assert read == ["configmaps", "secrets"]


async def test_variables_can_come_from_fields_resources_and_objects():
    resources = {"limits": {"cpu": "250m"}, "requests": {"memory": "64Mi"}}
    environment = await variables(
        {"name": "GREETING", "value": "$(mode) $(LATER)"},
        {"name": "LATER", "value": "x"},
        {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        {"name": "APP", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
        {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1m"}}},
        {"name": "CORES", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
        {"name": "MEMORY", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Gi"}}},
        {"name": "WORD", "valueFrom": {"secretKeyRef": {"name": "key", "key": "word"}}},
        {"name": "NONE", "valueFrom": {"secretKeyRef": {"name": "no", "key": "word", "optional": True}}},
        envFrom=[{"configMapRef": {"name": "settings"}}, {"prefix": "KEY_", "secretRef": {"name": "key"}}],
        resources=resources,
    )
    assert environment == {
        "mode": "fast", "size": "3", "KEY_word": "sesame", "GREETING": "fast $(LATER)", "LATER": "x", "IP": "10.1.0.2",
        "APP": "shop", "CPU": "250", "CORES": "1", "MEMORY": "8", "WORD": "sesame",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ({"configMapKeyRef": {"name": "no", "key": "a"}}, 'configmap "no" not found'),
        ({"configMapKeyRef": {"name": "settings", "key": "a"}}, "couldn't find key a in ConfigMap prod/settings"),
        ({"secretKeyRef": {"name": "key", "key": "a"}}, "couldn't find key a in Secret prod/key"),
        ({"fieldRef": {"fieldPath": "spec.nope"}}, "unsupported fieldPath: spec.nope"),
    ],
)
async def test_a_missing_source_of_a_variable_is_an_error(source: Object, message: str):
    with pytest.raises(RuntimeFailure) as caught:
        await variables({"name": "A", "valueFrom": source})
    assert (caught.value.reason, caught.value.message) == ("CreateContainerConfigError", message)


async def test_variables_can_come_from_a_file_that_an_init_container_has_written(tmp_path):
    (tmp_path / "app.env").write_text("# settings\n\nMODE='fast'  # comment\nTEXT='two\nlines'\nEMPTY= \n")
    (tmp_path / "bad.env").write_text("MODE='fast'\nSIZE=3\n")
    (tmp_path / "link.env").symlink_to("/etc/hostname")

    async def read(key: str, path: str = "app.env", **more: object) -> str | None:
        reference = {"volumeName": "config", "path": path, "key": key, **more}
        container = {"name": "web", "env": [{"name": "A", "valueFrom": {"fileKeyRef": reference}}]}
        return (await build_environment(FACTS, container, [], find, {"config": tmp_path})).get("A")

    assert [await read(key) for key in ("MODE", "TEXT", "EMPTY")] == ["fast", "two\nlines", ""]
    assert await read("NONE", optional=True) is None and await read("MODE", "none.env", optional=True) is None
    for key, path, message in (
        ("NONE", "app.env", 'environment variable key "NONE" not found in file "app.env"'),
        ("SIZE", "bad.env", "invalid environment variable format at line 2"),
        ("A", "link.env", "escapes its volume"),
    ):
        with pytest.raises(RuntimeFailure, match=message):
            await read(key, path)


def test_a_pod_can_have_another_hostname():
    pod = {**POD, "spec": {**POD["spec"], "subdomain": "shops", "hostnameOverride": "till.example.com"}}
    assert hosts_file(pod, "10.1.0.2", "cluster.local").endswith("\n10.1.0.2\ttill.example.com\n")


def test_all_labels_can_be_written_to_a_file():
    assert field_value(FACTS, "metadata.labels") == 'a="say \\"hi\\"\\n"\napp="shop"'


def test_the_services_of_the_namespace_have_variables():
    def service_at(namespace: str, name: str, address: str, *ports: Object) -> Object:
        return builders.service(name, namespace=namespace, clusterIP=address, ports=list(ports))

    services = [
        service_at("prod", "my-db", "10.96.0.5", {"port": 5432, "name": "sql"}),
        service_at("prod", "headless", "None", {"port": 1}),
        service_at("test", "other", "10.96.0.6", {"port": 1}),
        service_at("default", "kubernetes", "10.96.0.1", {"port": 443}),
    ]
    environment = service_variables(POD, services)
    assert {name: text for name, text in environment.items() if name.startswith("MY_DB")} == {
        "MY_DB_SERVICE_HOST": "10.96.0.5",
        "MY_DB_SERVICE_PORT": "5432",
        "MY_DB_SERVICE_PORT_SQL": "5432",
        "MY_DB_PORT": "tcp://10.96.0.5:5432",
        "MY_DB_PORT_5432_TCP": "tcp://10.96.0.5:5432",
        "MY_DB_PORT_5432_TCP_PROTO": "tcp",
        "MY_DB_PORT_5432_TCP_PORT": "5432",
        "MY_DB_PORT_5432_TCP_ADDR": "10.96.0.5",
    }
    assert environment["KUBERNETES_SERVICE_HOST"] == "10.96.0.1"
    assert not [name for name in environment if "HEADLESS" in name or "OTHER" in name]
    without_links = {**POD, "spec": {**POD["spec"], "enableServiceLinks": False}}
    assert all(name.startswith("KUBERNETES") for name in service_variables(without_links, services))


def test_the_hosts_file_contains_the_pod_and_its_aliases():
    spec = {"subdomain": "shop", "hostAliases": [{"ip": "10.0.0.7", "hostnames": ["db", "db.lan"]}]}
    text = hosts_file({**POD, "spec": spec}, "10.1.0.2", "cluster.local")
    assert "\n10.1.0.2\tshop-0.shop.prod.svc.cluster.local\tshop-0\n" in text
    assert text.endswith("# Entries added by HostAliases.\n10.0.0.7\tdb\tdb.lan\n")


@pytest.mark.parametrize(("expression", "found"), [
    ("$(DAY)/logs", "monday/logs"),
    ("$$(DAY)", "$(DAY)"),
    ("$(YEAR)/$(DAY)/$(EMPTY)", "missing value for EMPTY, YEAR"),
    ("logs/$(UP)", "unable to provision SubPath `logs/..`: must not contain '..'"),
    ("$(ROOT)", "error SubPath `/` must not be an absolute path"),
])  # fmt: skip
def test_a_sub_path_with_variables_stays_in_its_volume(expression: str, found: str):
    variables = {"DAY": "monday", "UP": "..", "ROOT": "/", "EMPTY": ""}
    try:
        assert expand_sub_path({"subPathExpr": expression}, variables) == found
    except RuntimeFailure as failure:
        assert (failure.reason, failure.message) == ("CreateContainerConfigError", found)


@pytest.mark.parametrize(("user", "image_user", "message"), [
    (0, "5", "container's runAsUser breaks non-root policy"),
    (None, "", "container has runAsNonRoot and image will run as root"),
    (None, "nobody", "container has runAsNonRoot and image has non-numeric user (nobody), cannot verify user is non-root"),
    (None, "5", ""),
    (5, "", ""),
])  # fmt: skip
def test_run_as_non_root_rejects_root(user: int | None, image_user: str, message: str):
    context = {"runAsNonRoot": True, **({} if user is None else {"runAsUser": user})}
    rejection = ""
    try:
        check_user(POD, {"name": "c", "securityContext": context}, image_user)
    except RuntimeFailure as failure:
        rejection = failure.message
    assert rejection == (message and f'{message} (pod: "shop-0_prod(u1)", container: c)')
