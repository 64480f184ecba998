"""A write in protobuf takes over what it does not change from the stored pod, and its responses are still right."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.protobuf import decode_object, encode_object
from apiserver.server.http.encoding.media import PROTOBUF
from tests.apiserver.server.http.conftest import Http
from tests.helpers import builders
from tests.helpers.call_counter import CountedCalls

pytestmark = pytest.mark.usefixtures("default_version")  # for the encoding of the requests

PODS = "/api/v1/namespaces/default/pods"
MESSAGE = "core.v1.Pod"


def make_pod(name: str, variables: int = 2) -> dict[str, Any]:
    env = [{"name": f"V{number}", "value": "x"} for number in range(variables)]
    return builders.pod(name, containers=[{"name": "c", "image": "first", "env": env}])


async def send(http: Http, method: str, path: str, pod: dict[str, Any] | None = None) -> dict[str, Any]:
    body = None if pod is None else encode_object(MESSAGE, pod)
    status, response, _ = await http.raw(method, path, body, Content_Type=PROTOBUF, Accept=PROTOBUF)
    assert status in (200, 201), response
    return decode_object(MESSAGE, response)


async def test_each_version_is_the_same_in_protobuf_and_in_json(http: Http):
    pod = await send(http, "POST", PODS, make_pod("a"))
    changes = [
        ("", lambda: pod["metadata"].update(labels={"seen": "yes"})),
        ("", lambda: pod["spec"]["containers"][0].update(image="second")),
        ("/status", lambda: pod["status"].update(phase="Running")),
        ("", lambda: pod["spec"].update(activeDeadlineSeconds=5)),
        ("", lambda: pod["metadata"].update(managedFields=[{}])),
    ]
    for subresource, change in changes:
        change()
        response = await send(http, "PUT", f"{PODS}/a{subresource}", pod)
        assert response["metadata"]["resourceVersion"] != pod["metadata"]["resourceVersion"]
        assert (response["spec"], response["status"]) == (pod["spec"], pod["status"])
        assert response == (await http.call("GET", f"{PODS}/a"))[1]
        pod = response
    deleted = await send(http, "DELETE", f"{PODS}/a")
    assert deleted["spec"] == pod["spec"]
    assert int(deleted["metadata"]["resourceVersion"]) == int(pod["metadata"]["resourceVersion"]) + 2


@pytest.mark.pure
async def test_the_cost_of_an_update_and_a_delete_does_not_grow_with_the_spec(http: Http):
    """Only the decoding of the update visits the variables of the pod."""
    calls_by_variables = {}
    for number, variables in enumerate((2, 2, 200)):  # the first pod fills the caches of the process
        pod = await send(http, "POST", PODS, make_pod(f"p{number}", variables))
        pod["metadata"]["labels"] = {"seen": "yes"}
        body = encode_object(MESSAGE, pod)
        with CountedCalls(
            "apiserver.objects.meta", "apiserver.objects.kinds", "apiserver.objects.protobuf.encoder"
        ) as calls:
            updated = await http.raw("PUT", f"{PODS}/p{number}", body, Content_Type=PROTOBUF, Accept=PROTOBUF)
            deleted = await http.raw("DELETE", f"{PODS}/p{number}", Accept=PROTOBUF)
        assert (updated[0], deleted[0]) == (200, 200)
        calls_by_variables[variables] = len(calls.names)
    assert calls_by_variables[200] < calls_by_variables[2] + 50  # parsing the times of a new second takes some calls
