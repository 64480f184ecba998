"""Server-side apply for every kind, with the objects that kube-apiserver accepted in golden_defaults.json."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

from apiserver.objects.meta import is_condition_true

GOLDEN = json.loads((Path(__file__).parents[2] / "objects/kinds/testdata/golden_defaults.json").read_text())[
    "interactions"
]
LEFT_OUT = (
    *("selfsubjectaccessreviews", "selfsubjectreviews", "tokenreviews"),  # not stored
    "apiservices",  # the server can change their status at any time
)


async def prepare(api):
    """Creates the namespace of the objects."""
    await api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "golden"}})
    await api.ok("POST", "/api/v1/namespaces/golden/serviceaccounts", {"metadata": {"name": "default"}})


def configurations():
    """Yields (path of the collection, object with a unique name)."""
    for number, interaction in enumerate(GOLDEN):
        path = interaction["path"].partition("?")[0]
        if interaction["status"] != 201 or path.rpartition("/")[2] in LEFT_OUT:
            continue
        body = json.loads(json.dumps(interaction["body"]))
        if not path.endswith("customresourcedefinitions"):  # their names follow from group and plural
            body["metadata"]["name"] = f"x{number}"
        yield path, body


async def settled(api, path, made):
    """The object after the server has written its status, which it does only for a new CustomResourceDefinition."""
    while made["kind"] == "CustomResourceDefinition" and not is_condition_true(made, "Established"):
        await asyncio.sleep(0)
        made = await api.ok("GET", path)
    return made


async def test_applying_an_object_twice_changes_nothing(api):
    await prepare(api)
    wrong, count = [], 0
    for path, body in configurations():
        item = f"{path}/{body['metadata']['name']}"
        count += 1
        status, made = await api.apply(item, body)
        if status != 201:
            wrong.append(f"{item}: {status} {made.get('message')}")
            continue
        made = await settled(api, item, made)
        if "managedFields" not in made["metadata"]:
            continue  # a configuration that has only a name owns nothing
        status, again = await api.apply(item, body)
        if status != 200 or again["metadata"]["managedFields"] != made["metadata"]["managedFields"]:
            wrong.append(f"{item}: second apply: {status} {again.get('message')}")
        elif again["metadata"]["resourceVersion"] != made["metadata"]["resourceVersion"]:
            wrong.append(f"{item}: the second apply changed the object")
    assert not wrong, "\n".join(wrong)
    assert count > 50


async def test_updating_an_object_without_changes_keeps_its_owners(api):
    await prepare(api)
    wrong = []
    for path, body in configurations():
        status, made = await api.call("POST", path, body)
        assert status == 201, made
        item = f"{path}/{body['metadata']['name']}"
        made = await settled(api, item, made)
        status, same = await api.call("PUT", item, made, agent="other/1")
        if status != 200 or same != made:
            wrong.append(f"{path}: {status} {same.get('message', same)}")
    assert not wrong, "\n".join(wrong)


async def test_labels_can_be_applied_and_removed_and_have_conflicts(api):
    await prepare(api)
    for path, body in configurations():
        item = f"{path}/{body['metadata']['name']}"
        # An apply encodes the data of a ControllerRevision in this way, and its text is immutable.
        await api.ok("POST", path, json.dumps(body, sort_keys=True, separators=(",", ":")).encode())
        config = {
            "apiVersion": body["apiVersion"],
            "kind": body["kind"],
            "metadata": {"name": body["metadata"]["name"]},
        }
        config["metadata"]["labels"] = {"mine": "1"}
        status, obj = await api.apply(item, config)
        assert (status, obj["metadata"]["labels"]["mine"]) == (200, "1"), (item, obj)
        config["metadata"]["labels"] = {"mine": "2"}
        status, error = await api.apply(item, config, "two")
        assert (status, error.get("reason")) == (409, "Conflict"), item
        del config["metadata"]["labels"]
        status, obj = await api.apply(item, config)
        assert "mine" not in obj["metadata"].get("labels", {}), item
        managers = {entry["manager"] for entry in obj["metadata"].get("managedFields", ())}
        assert managers <= {"tester", "before-first-apply", "kube-apiserver"}, item  # which writes the status of a CRD


async def test_a_pull_secret_without_a_name_has_an_empty_one(api):
    """The name is the merge key of the list, and has a default."""
    await prepare(api)
    spec = {"containers": [{"name": "c", "image": "i"}], "imagePullSecrets": [{}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec}
    status, made = await api.apply("/api/v1/namespaces/golden/pods/a", pod)
    assert status == 201
    assert {'k:{"name":""}': {}} in [
        entry["fieldsV1"].get("f:spec", {}).get("f:imagePullSecrets") for entry in made["metadata"]["managedFields"]
    ]
