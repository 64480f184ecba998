"""Unusual spellings of queries, headers and bodies. Unless noted, each status is that of kube-apiserver 1.34.3."""

from __future__ import annotations

from contextlib import closing
from urllib.parse import quote

from tests.apiserver.server.http.conftest import CONFIGMAPS, HEADERS, TABLE, Http, open_wire

MANIFEST = '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": "V"}}'
APPLY = "Content-Type: application/apply-patch+yaml"


async def send(http: Http, method: str, suffix: str, *headers: str, body: str = "") -> int:
    """Sends a request for ConfigMaps, which no client library tidies. Returns the status."""
    lines = "".join(f"{header}\r\n" for header in (*headers, f"Content-Length: {len(body)}"))
    with closing(await open_wire(http.server)) as wire:
        wire.send(f"{method} {CONFIGMAPS}{suffix} HTTP/1.1\r\n{HEADERS}{lines}\r\n{body}")
        return (await wire.response())[0]


async def test_a_malformed_delete_deletes_nothing(http):
    await http.create("a")
    for query in (
        "fieldSelector=metadata.name != a",
        "fieldSelector= metadata.name=a",
        "labelSelector=\xa0",
        "labelSelector=\f",
        "labelSelector=l notin (b,,)",
    ):
        assert await send(http, "DELETE", "?" + quote(query, safe="=")) == 400, query
    assert await send(http, "DELETE", "?dryRun=All%00All") == 422
    assert await send(http, "DELETE", "/a", body='{"Kind":"X"}') == 400  # 500 before 1.35
    repeated = '{"preconditions":{"uid":"x"},"preconditions":{}}'
    assert await send(http, "DELETE", "/a", body=repeated) == 400  # upstream: 409
    assert await send(http, "DELETE", "/a", "Expect: x") == 417
    assert await send(http, "DELETE", "/a", "Accept: x/y,\tapplication/json") == 406
    assert await send(http, "DELETE", "/a", "Accept: x/y", "Accept: application/json") == 406
    assert await send(http, "DELETE", "/a", "Accept: application/json;as=", body="null") == 200


async def test_a_parameter_that_go_drops_is_ignored_in_a_read_and_rejects_a_write(http):
    await http.create("a")
    for value in ("%s", "b;c"):
        assert await send(http, "GET", f"?limit={value}") == 200
        assert await send(http, "DELETE", f"?fieldSelector=metadata.name={value}") == 400  # upstream deletes all
    assert await send(http, "DELETE", "?fieldSelector=metadata.name=b%3Bc") == 200
    assert await send(http, "GET", "/a") == 200


async def test_the_options_of_a_table_are_checked_after_a_delete(http):
    await http.create("a")
    assert await send(http, "DELETE", "/a?includeObject=none", f"Accept: {TABLE}") == 400
    assert await send(http, "GET", "/a") == 404


async def test_a_continue_token_is_strict_base64(http):
    await http.create("a")
    await http.create("b")
    _, page, _ = await http.call("GET", f"{CONFIGMAPS}?limit=1")
    for suffix, status in (("", 200), ("%0A", 200), ("==", 400), ("!!!!", 400)):
        assert await send(http, "GET", f"?continue={page['metadata']['continue']}{suffix}") == status, suffix


async def test_the_parameters_of_a_content_type_must_be_well_formed(http):
    valid = (";", ';a=""', ";a=b;A=b", "; a = b ;")
    invalid = (";;", ";a", ";a=", ";a=b;a=c", ";a=b c", ';a="b', ";a=b/c")
    for suffix in valid + invalid:
        status = await send(http, "POST", "?dryRun=All", f"Content-Type: application/json{suffix}", body=MANIFEST)
        assert status == (201 if suffix in valid else 415), suffix


async def test_the_type_of_a_patch_is_compared_as_text(http):
    await http.create("a")
    merge = "Content-Type: application/merge-patch+json"
    for header, status in ((f"{merge};;", 200), (f"{merge} ", 200), (f"{merge} ;a=b", 415), (merge.upper(), 415)):
        assert await send(http, "PATCH", "/a", header, body="{}") == status, header


async def test_an_apply_is_read_as_yaml_1_1(http):
    for body, status in (
        ("!!example.ConfigMap\n" + MANIFEST, 201),
        (MANIFEST + "\n---\nx", 201),
        (MANIFEST.replace('"V"', "!x 1"), 201),
        (MANIFEST.replace('"V"', r"'a\/b'"), 201),
        (MANIFEST.replace('"V"', r'"a\\/b"'), 201),
        (MANIFEST.replace('"V"', r'"a\/b"'), 400),
        (MANIFEST.replace('"V"', r'"a\\\/b"'), 400),
        (MANIFEST.replace('"k":', '"k"\n:'), 400),
        ("%YAML 1.2\n---\n" + MANIFEST, 400),
    ):
        assert await send(http, "PATCH", "/a?fieldManager=m&dryRun=All", APPLY, body=body) == status, body


async def test_a_backslash_before_a_slash_does_not_need_the_slow_yaml_parser(http, monkeypatch):
    monkeypatch.delattr("yaml.parse")
    body = MANIFEST.replace('"V"', r'"a\\/b"')
    assert await send(http, "PATCH", "/a?fieldManager=m", APPLY, body=body) == 201


async def test_a_create_rejects_what_go_cannot_decode(http):
    for old, new, status in (
        ('"V"', ".inf", 400),
        ('"V"', "a?b", 400),
        ('"V"', '"a?b"', 201),
        ('"V"', "!!timestamp x", 400),
        ('"k"', "~", 400),
        ('"kind": "', '"Kind": "', 201),
        ('"kind": "', '"Kind": "X', 400),
        (MANIFEST, "null", 422),
    ):
        body = MANIFEST.replace(old, new)
        assert await send(http, "POST", "?dryRun=All", "Content-Type: application/yaml", body=body) == status, new


async def test_a_watch_over_a_websocket_needs_an_origin_and_at_most_one_subprotocol(http):
    handshake = ("Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: abc")
    upgrade, origin = "Connection: Upgrade", "Origin: http://localhost"
    for headers, status in (
        ((upgrade, origin, "Sec-WebSocket-Protocol: a"), 101),
        ((upgrade, origin, "Sec-WebSocket-Protocol: a,b"), 400),
        ((upgrade,), 403),
        ((origin,), 200),
    ):
        assert await send(http, "GET", "?watch=1", *handshake, *headers) == status, headers
