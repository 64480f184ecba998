"""Media types: requests and responses in JSON, YAML and protobuf, and how the Accept header chooses among them."""

from __future__ import annotations

import json

import pytest
import yaml

from apiserver.errors import StatusError
from apiserver.objects.protobuf import decode_message, decode_object, encode_message, encode_object, open_envelope, wrap
from apiserver.objects.protobuf.wire import delimited
from apiserver.server.http.encoding.media import JSON, PROTOBUF, YAML, check_route, negotiate
from apiserver.server.http.responses import MAX_WARNINGS_CHARS, warning_values
from tests.apiserver.http2_clients import each_protocol
from tests.apiserver.server.http.conftest import CONFIGMAPS
from tests.helpers import builders

protocol = each_protocol()

FORMS = ("", "Table", "PartialObjectMetadataList", "PartialObjectMetadata")
AS_LIST = "as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"


async def raw(http, method: str, path: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes, str]:
    """Returns (status, body, media type)."""
    status, content, received = await http.raw(method, path, body, **headers)
    return status, content, received.get("Content-Type", "")


def config_map_protobuf(name: str, **data: str) -> bytes:
    return encode_object("core.v1.ConfigMap", builders.config_map(name, namespace=None, **data))


@pytest.mark.parametrize(
    ("accept", "media", "form"),
    [
        ("", JSON, ""),
        ("*/*", JSON, ""),
        ("application/vnd.kubernetes.protobuf,application/json", PROTOBUF, ""),
        ("application/json,application/vnd.kubernetes.protobuf", JSON, ""),
        ("application/json;q=0.5,application/vnd.kubernetes.protobuf", PROTOBUF, ""),
        ("*/*,application/yaml", YAML, ""),
        ("application/xml, application/yaml;q=0.1", YAML, ""),
        ("application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io,application/json", JSON, ""),
        (f"application/vnd.kubernetes.protobuf;{AS_LIST},application/json", PROTOBUF, "PartialObjectMetadataList"),
        ("application/json;as=Table;v=v1;g=meta.k8s.io,application/json", JSON, "Table"),
    ],
)
def test_the_preferred_supported_format_is_chosen(accept: str, media: str, form: str):
    chosen = negotiate(accept, FORMS)
    assert (chosen.media, chosen.form) == (media, form)


def test_custom_resources_support_protobuf_only_for_metadata():
    both = "application/vnd.kubernetes.protobuf,application/json"
    assert negotiate(both, FORMS, is_custom=True).media == JSON
    assert negotiate(f"application/vnd.kubernetes.protobuf;{AS_LIST}", FORMS, is_custom=True).media == PROTOBUF
    with pytest.raises(StatusError) as caught:
        negotiate("application/vnd.kubernetes.protobuf", FORMS, is_custom=True)
    assert caught.value.message == "only the following media types are accepted: application/json, application/yaml"


def test_errors_for_unsupported_formats_equal_those_of_kube_apiserver():
    with pytest.raises(StatusError) as caught:
        check_route("application/msgpack", has_streams=True)
    assert caught.value.message == (
        "406: Not Acceptable\n\nAvailable representations: application/json, application/yaml, "
        "application/vnd.kubernetes.protobuf, application/json;stream=watch, "
        "application/vnd.kubernetes.protobuf;stream=watch"
    )
    with pytest.raises(StatusError) as caught:
        negotiate("application/json;as=Unknown;v=v1;g=meta.k8s.io", FORMS)
    assert caught.value.message.startswith("only the following media types are accepted: application/json")


@pytest.mark.usefixtures("default_version")
async def test_creating_and_updating_in_protobuf(http):
    status, body, content_type = await raw(
        http, "POST", CONFIGMAPS, config_map_protobuf("a", k="v"), Content_Type=PROTOBUF, Accept=PROTOBUF
    )
    assert (status, content_type) == (201, PROTOBUF)
    created = decode_object("core.v1.ConfigMap", body)
    assert (created["kind"], created["metadata"]["name"], created["data"]) == ("ConfigMap", "a", {"k": "v"})
    assert created["metadata"]["resourceVersion"] and created["metadata"]["creationTimestamp"]

    _, as_json, _ = await http.call("GET", f"{CONFIGMAPS}/a")
    assert as_json == created
    created["data"]["k"] = "w"
    status, body, _ = await raw(
        http,
        "PUT",
        f"{CONFIGMAPS}/a",
        encode_object("core.v1.ConfigMap", created),
        Content_Type=PROTOBUF,
        Accept=PROTOBUF,
    )
    assert status == 200
    assert decode_object("core.v1.ConfigMap", body)["data"] == {"k": "w"}


@pytest.mark.usefixtures("default_version")
async def test_a_protobuf_body_without_a_kind_is_accepted(http):
    body = wrap("", "", encode_message("core.v1.ConfigMap", {"metadata": {"name": "plain"}}))
    status, created, _ = await http.call("POST", CONFIGMAPS, body, Content_Type=PROTOBUF)
    assert (status, created["kind"]) == (201, "ConfigMap")


@pytest.mark.usefixtures("default_version")
async def test_lists_in_protobuf(http):
    for name in "abc":
        await http.create(name, letter=name)
    _, body, content_type = await raw(http, "GET", f"{CONFIGMAPS}?limit=2", Accept=f"{PROTOBUF}, application/json")
    assert content_type == PROTOBUF
    page = decode_object("core.v1.ConfigMapList", body)
    assert page["kind"] == "ConfigMapList"
    assert [item["data"]["letter"] for item in page["items"]] == ["a", "b"]
    assert page["metadata"]["continue"]
    _, body, _ = await raw(http, "GET", CONFIGMAPS, Accept=f"{PROTOBUF};{AS_LIST}")
    partial = decode_object("meta.v1.PartialObjectMetadataList", body)
    assert (partial["kind"], partial["apiVersion"]) == ("PartialObjectMetadataList", "meta.k8s.io/v1")
    assert [item["metadata"]["name"] for item in partial["items"][:3]] == ["a", "b", "c"]


@pytest.mark.usefixtures("default_version")
async def test_deleting_with_options_in_protobuf(http):
    created = await http.create("a")
    options = {"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "other"}}
    status, body, content_type = await raw(
        http, "DELETE", f"{CONFIGMAPS}/a", encode_object("meta.v1.DeleteOptions", options),
        Content_Type=PROTOBUF, Accept=f"{PROTOBUF},application/json",
    )  # fmt: skip
    error = decode_object("meta.v1.Status", body)
    assert (status, content_type, error["reason"]) == (409, PROTOBUF, "Conflict")
    options["preconditions"]["uid"] = created["metadata"]["uid"]
    status, body, _ = await raw(
        http, "DELETE", f"{CONFIGMAPS}/a", encode_object("meta.v1.DeleteOptions", options),
        Content_Type=PROTOBUF, Accept=PROTOBUF,
    )  # fmt: skip
    assert status == 200
    assert decode_object("meta.v1.Status", body)["status"] == "Success"


@pytest.mark.usefixtures("default_version")
async def test_subresources_in_protobuf(http):
    pod = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    await http.call("POST", "/api/v1/namespaces/default/pods", pod)
    binding = {"kind": "Binding", "apiVersion": "v1", "metadata": {"name": "p"}, "target": {"name": "n"}}
    status, body, _ = await raw(
        http, "POST", "/api/v1/namespaces/default/pods/p/binding", encode_object("core.v1.Binding", binding),
        Content_Type=PROTOBUF, Accept=PROTOBUF,
    )  # fmt: skip
    assert (status, decode_object("meta.v1.Status", body)["status"]) == (201, "Success")
    _, bound, _ = await http.call("GET", "/api/v1/namespaces/default/pods/p")
    assert bound["spec"]["nodeName"] == "n"


@pytest.mark.usefixtures("default_version")
async def test_evictions_in_the_old_version_v1beta1_are_accepted(http):
    pod = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    for media in ("application/json", PROTOBUF):
        await http.call("POST", "/api/v1/namespaces/default/pods", pod)
        eviction = {"kind": "Eviction", "apiVersion": "policy/v1beta1", "metadata": {"name": "p"}}
        body = encode_object("policy.v1.Eviction", eviction) if media == PROTOBUF else json.dumps(eviction).encode()
        path = "/api/v1/namespaces/default/pods/p/eviction"
        status, result, _ = await http.call("POST", path, body, Content_Type=media)
        assert (status, result["status"]) == (201, "Success")
        eviction["apiVersion"] = "policy/v2"
        status, error, _ = await http.call("POST", path, eviction)
        assert status == 400 and 'registered for version "policy/v2"' in error["message"]


@pytest.mark.usefixtures("default_version")
async def test_json_in_protobuf_that_is_nested_too_deeply_is_rejected(http):
    data = b'{"a":' + b"[" * 300 + b"]" * 300 + b"}"
    message = encode_message("apps.v1.ControllerRevision", {"metadata": {"name": "a"}})
    body = wrap("apps/v1", "ControllerRevision", message + delimited(2, delimited(1, data)))
    path = "/apis/apps/v1/namespaces/default/controllerrevisions"
    status, error, _ = await http.call("POST", path, body, Content_Type=PROTOBUF)
    assert (status, error["reason"]) == (400, "BadRequest")


async def test_errors_for_invalid_protobuf_equal_those_of_kube_apiserver(http):
    cases = [
        (b"", "the object provided is unrecognized (must be of type ConfigMap): empty data (<empty>)"),
        (b"\x00\x01", "the object provided is unrecognized (must be of type ConfigMap): provided data does not appear to "
         "be a protobuf message, expected prefix [107 56 115 0] (0001)"),
        (wrap("v1", "ConfigMap", b"\x0a\x7f"),
         'ConfigMap in version "v1" cannot be handled as a ConfigMap: unexpected EOF'),
        (wrap("v1", "Secret", b"\x0a\x7f"),
         'Secret in version "v1" cannot be handled as a ConfigMap: converting (v1.Secret) to (core.ConfigMap): '
         "unknown conversion"),
    ]  # fmt: skip
    for sent, text in cases:
        status, error, _ = await http.call("POST", CONFIGMAPS, sent, Content_Type=PROTOBUF)
        assert (status, error["message"]) == (400, text)


async def next_frame(watch) -> bytes:
    """The next event of a watch in protobuf. Each has its length in front, in 4 bytes."""
    size = int.from_bytes(await watch.response.content.readexactly(4), "big")
    return await watch.response.content.readexactly(size)


@pytest.mark.usefixtures("default_version")
async def test_watching_in_protobuf(http):
    watch = await http.watch("allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
                             Accept=PROTOBUF)  # fmt: skip
    assert watch.response.headers["Content-Type"] == "application/vnd.kubernetes.protobuf;stream=watch"

    async def next_event() -> tuple[str, str, dict]:
        """Returns (type, kind, object). The message of an event has two fields: the type, and the object in an envelope."""
        frame = await next_frame(watch)
        length = frame[1]
        envelope = open_envelope(frame[frame.index(b"k8s\x00", 2 + length) :])
        return frame[2 : 2 + length].decode(), envelope.kind, decode_message("core.v1.ConfigMap", envelope.message)

    type = ""
    while type != "BOOKMARK":  # first come the existing objects
        type, _, obj = await next_event()
    assert obj["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
    await http.create("a", k="v")
    type, kind, obj = await next_event()
    assert (type, kind, obj["metadata"]["name"], obj["data"]) == ("ADDED", "ConfigMap", "a", {"k": "v"})
    await http.call("DELETE", f"{CONFIGMAPS}/a")
    type, _, obj = await next_event()
    assert (type, obj["metadata"]["name"]) == ("DELETED", "a")
    watch.close()


async def test_requests_and_responses_in_yaml(http):
    body = b"kind: ConfigMap\napiVersion: v1\nmetadata:\n  name: 'y'\ndata:\n  k: '1'\n"
    status, created, content_type = await raw(http, "POST", CONFIGMAPS, body, Content_Type=YAML, Accept=YAML)
    assert (status, content_type) == (201, YAML)
    assert yaml.safe_load(created)["data"] == {"k": "1"}
    _, listed, _ = await raw(http, "GET", f"{CONFIGMAPS}?limit=1", Accept=YAML)
    assert yaml.safe_load(listed)["kind"] == "ConfigMapList"
    status, error, content_type = await raw(http, "GET", f"{CONFIGMAPS}/none", Accept=YAML)
    assert (status, content_type, yaml.safe_load(error)["reason"]) == (404, YAML, "NotFound")
    status, _, _ = await raw(http, "GET", f"{CONFIGMAPS}?watch=1", Accept=YAML)
    assert status == 406


@pytest.mark.usefixtures("default_version")
async def test_watching_only_metadata_in_protobuf(http):
    created = await http.create("seen", k="v")
    accept = f"{PROTOBUF};as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
    watch = await http.watch("fieldSelector=metadata.name%3Dseen", Accept=accept)
    frame = await next_frame(watch)
    partial = decode_object("meta.v1.PartialObjectMetadata", frame[frame.index(b"k8s\x00") :])
    assert partial == {
        "kind": "PartialObjectMetadata",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": created["metadata"],
    }
    watch.close()


@pytest.mark.usefixtures("default_version")
async def test_a_watch_from_a_compacted_revision_gets_410_in_protobuf(http):
    watch = await http.watch("resourceVersion=1", Accept=PROTOBUF)
    body = await watch.response.read()
    body = body[body.index(b"k8s\x00") :]
    assert decode_object("meta.v1.Status", body)["code"] == 410


@pytest.mark.usefixtures("default_version")
async def test_custom_resource_crds_in_protobuf(http):
    """The Go client of apiextensions sends them so."""
    props = {"size": {"type": "integer", "minimum": 0}, "any": {"x-kubernetes-preserve-unknown-fields": True}}
    schema = {
        "type": "object",
        "properties": {"spec": {"type": "object", "properties": props}, "map": {"additionalProperties": True, "type": "object"}},
    }  # fmt: skip
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    crd = {
        "kind": "CustomResourceDefinition",
        "apiVersion": "apiextensions.k8s.io/v1",
        "metadata": {"name": "hats.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "hats", "singular": "hat", "kind": "Hat", "listKind": "HatList"},
            "versions": [version],
        },
    }
    body = encode_object("apiextensions.v1.CustomResourceDefinition", crd)
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    status, response, _ = await raw(http, "POST", path, body, Content_Type=PROTOBUF, Accept=PROTOBUF)
    assert status == 201
    created = decode_object("apiextensions.v1.CustomResourceDefinition", response)
    assert created["spec"]["versions"][0]["schema"]["openAPIV3Schema"] == schema
    status, as_json, _ = await http.call("GET", f"{path}/hats.example.com")
    assert as_json["spec"] == created["spec"]


async def test_json_is_indented_for_curl_and_on_request(http):
    await http.create("a", k="v")
    _, plain, _ = await raw(http, "GET", f"{CONFIGMAPS}/a")
    assert plain.count(b"\n") == 1 and plain.endswith(b"}\n")
    for query, agent, indented in (
        ("?pretty=true", "x", True),
        ("?pretty=1", "x", True),
        ("", "curl/8.0", True),
        ("?pretty=false", "curl/8.0", False),
        ("?pretty=yes", "curl/8.0", False),
    ):
        _, body, _ = await raw(http, "GET", f"{CONFIGMAPS}/a{query}", User_Agent=agent)
        assert body.startswith(b'{\n  "kind": "ConfigMap"') is indented
        _, listed, _ = await raw(http, "GET", f"{CONFIGMAPS}{query}", User_Agent=agent)
        assert (b'\n  "items": [' in listed) is indented
    _, body, _ = await raw(http, "GET", f"{CONFIGMAPS}/none?pretty=true")
    assert body.startswith(b'{\n  "kind": "Status"')
    _, body, content_type = await raw(http, "GET", f"{CONFIGMAPS}/a?pretty=true", Accept=PROTOBUF)
    assert (content_type, body[:4]) == (PROTOBUF, b"k8s\x00")


def test_long_warnings_are_shortened_like_those_of_kube_apiserver():
    assert warning_values(["a", 'b"', "a"]) == ['299 - "a"', '299 - "b\\""']
    assert warning_values(["x" * MAX_WARNINGS_CHARS]) == [f'299 - "{"x" * MAX_WARNINGS_CHARS}"']
    shortened = warning_values(f"{number:03}" + "x" * 400 for number in range(100))
    assert shortened == [f'299 - "{number:03}{"x" * 253}"' for number in range(16)]
