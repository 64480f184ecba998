"""Generates requests to the JSON gateway: valid ones, with changes to the path, query, method, headers and encodings."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from string import Template
from typing import NamedTuple

Headers = tuple[tuple[str, str], ...]


class Request(NamedTuple):
    method: str
    target: str
    headers: Headers
    body: bytes


CALLS = (
    ("kv/put", '"key":$bytes,"value":"dg==","lease":$number,"prev_kv":$bool'),
    ("kv/txn", '"compare":[{"key":"YQ==","result":$enum,"version":$number}],"success":[$operation]'),
    ("auth/role/add", '"name":$string'),
    ("kv/put", '"key":"YQ==","value":$bytes,"ignore_lease":$bool'),
    ("kv/deleterange", '"key":"YQ==","range_end":$bytes'),
    ("kv/range", '"key":$bytes,"limit":$number,"sort_order":$enum,"count_only":$bool'),
    ("lease/grant", '"ID":$number,"TTL":600'),
    ("lease/revoke", '"ID":$number'),
    ("lease/keepalive", '"ID":$number'),
)
"""The path below /v3/, and the fields of the body."""

FORM = "content-type: application/x-www-form-urlencoded"
PARTS = {
    "method": ("POST", "GET", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", "TRACE", "post"),
    "prefix": (
        "/v3/", "/v3beta/", "/v3alpha/", "/V3/", "/", "//v3/", "///v3/", "/v3//", "//v3beta/", "/v3beta//", "/./v3/",
        "/x/../v3/", "/../v3/", "/v3/./", "/v3/%2e/", "/v3%2F", "/v3beta%2F", "/%763/", "/%2Fv3/", "/v3/%2F", "//x/v3/",
        "/v3;x/", "/v3?", "/v3beta?", "//\\x/", "http://localhost/v3/", "//health?", "/version#", "/debug%2Fvars?",
    ),
    "slash": ("/", "//", "%2F", "%2f", "%252F", "/./", "/x/../", "\\", "/%20"),
    "suffix": ("", "/", "//", "/.", "/..", "/x", "#", "#x", "%23", "%20", "%0A", "%00", "%", "%zz", "%ff", ";x", ":", ":x"),
    "query": ("", "?", "?key=eg==", "?range_end=AA==", "?a;b", "?%zz", "?a=%ff", "?method=GET", "?a#b", "?a=//b", "??"),
    "headers": (
        "", "content-type: application/json", "content-type: text/plain; charset=utf-16", "content-type: ;", FORM,
        "content-type: application/grpc", "content-type: application/x-protobuf", "content-encoding: gzip",
        "content-type: a/b\ncontent-type: c/d", "accept: text/html", "accept: é", "authorization: Bearer x",
        "authorization: é", "authorization: a\tb", "x-forwarded-for: 192.0.2.1", "x-forwarded-for: é", "x-forwarded-host: é",
        "expect: 100-continue", "expect: 100-Continue", "expect: a, 100-continue", "expect: nothing", "expect: ",
        "x-http-method-override: GET", f"{FORM}\nx-http-method-override: GET", f"{FORM}\nx-http-method-override: post",
        "grpc-timeout: 1M", "grpc-timeout: 60", "grpc-timeout: 60s", "grpc-timeout: 0S", "grpc-timeout: -1S",
        "grpc-timeout: +1M", "grpc-timeout: 1.5M", "grpc-timeout: ", "grpc-timeout: 1n", "grpc-timeout: 100000000m",
        "grpc-timeout: x\ngrpc-timeout: 1M", "grpc-timeout: 1M\ngrpc-timeout: x", "grpc-metadata-hasleader: true",
        "grpc-metadata-a: é", "grpc-metadata-a-bin: YQ", "grpc-metadata-a-bin: !", "grpc-metadata-a-bin: YQ-_",
        "grpc-metadata-: a", "upgrade: websocket", "connection: upgrade\nupgrade: websocket", "te: trailers", "te: gzip",
        "connection: Upgrade, HTTP2-Settings\nupgrade: h2c\nhttp2-settings: ", "connection: close", "range: bytes=0-1",
        "origin: http://other.example", "if-match: x", "a b: c",
    ),
    "host": ("localhost", "etcd", "etcd_backend:2379", "etcd.default.svc", "192.0.2.1", "other.example", "a b", "a/b", "é"),
    "bytes": (
        '"eno="', '"eno"', '"eg="', '"eg==="', '"e"', '"eh=="', '""', '"="', '"===="', '"AA=="', '"+/+/"', '"-_-_"', '"-w=="',
        '"/my-app0"', '"/my_app/config"', '"/app/key"', r'"enp6\n"', r'"enp6\r\n"', r'"eg==\n"', r'"eno\n"', r'"eg\n"',
        r'"en\np6"', r'"eg=\r\n=\r\n"', r'"\n"', r'"e\n"', '"enp6 "', r'"enp6\t"', '"eg==eg=="', '"eg%3D%3D"', '"enpé"',
        r'"\u0065g=="', "\"b'eg=='\"", "null", "1234", "true", "[]", '["eg=="]', "{}",
    ),
    "number": (
        "7", "8", '"7"', '"07"', "07", '"+7"', '" 7"', '"7 "', r'"7\n"', r'"\t7"', r'"7\u00a0"', '"0_7"', '"0x7"', r'"\u0667"',
        "7.0", '"7.0"', '"7."', '".7e1"', "0.7e1", '"70E-1"', '"7e"', "7.5", "7.0000000000000000001", "1e-400", "0e400",
        "1e400", "0.000000000000000000007e21", "9007199254740993.0", '"9007199254740993e0"', "9223372036854775808", "-0",
        '"-0"', '"7,8"', '"7 8"', '"7s"', '""', '"NaN"', "NaN", "null", "true", "[]", "[7]", "{}",
    ),
    "bool": ("false", "true", '"true"', "1", "0", "1.0", '""', "True", "null", "[]"),
    "enum": (
        "2", '"LESS"', '"less"', '"DESCEND"', '"2"', "2.0", "2e0", "2.5", "2.0000000000000000001", "4294967298", '""', "true",
        "null", "[]", '["x"]', "{}",
    ),
    "string": ('"r"', '"é"', r'"\ud83d\ude00"', r'"\ud83d"', r'"\\ud83d"', '"\udcff"', '"a\tb"', '""', "1", "1.5", "null", "[]"),
    "operation": (
        '{"request_delete_range":{"key":"eg=="}}', '{"requestPut":{"key":"/my-app0"}}', '{"RequestPut":{"key":"eg=="}}',
        '{"request_put":{"key":"eg=="},"request_range":null}', '{"request_put":{"key":"eg=="},"request_range":{}}',
        '{"request_put":[{"key":"eg=="}]}', '{"request_txn":{"success":{}}}', '{"request_txn":{"success":null}}', "{}", "null",
        "[]", "",
    ),
    "before": ("", " \r\n\t", "\ufeff", "\f", "\u00a0", "\x1e", "'", "[", "null", "{}"),
    "extra": (
        "", ",", ',"x":1', ',"x":1,"x":2', ',"x":{"a":1,"a":2}', ',"x":NaN', ',"x":-Infinity', ',"x":1e400', r',"x":"\udc00"',
        r',"\ud800":1', ',"x":"\udcff"', ',"key":"eg=="', ',"key":null', ',"Key":"eg=="', ',"[x]":1', "/**/",
    ),
    "after": ("", "\n", "}", "{}", "x", "\0", "\udcff"),
}  # fmt: skip
"""The variants of each part of a request; the first is the ordinary one. U+DCFF stands for the byte 0xFF."""

SINGLE_CHANGES = [(part, variant) for part, variants in PARTS.items() for variant in variants[1:]]


def build_request(call: tuple[str, str], changes: dict[str, str]) -> Request:
    path, fields = call
    parts = {part: variants[0] for part, variants in PARTS.items()} | changes
    target = parts["prefix"] + path.replace("/", parts["slash"]) + parts["suffix"] + parts["query"]
    headers = [("host", parts["host"])]
    for line in parts["headers"].splitlines():
        name, _, value = line.partition(": ")
        headers.append((name, value))
    body = Template("$before{" + fields + "$extra}$after").substitute(parts)
    return Request(parts["method"], target, tuple(headers), body.encode(errors="surrogateescape"))


def _calls_with(part: str) -> list[tuple[str, str]]:
    """Returns the calls that a change of this part affects."""
    return [call for call in CALLS if f"${part}" in call[1]] or list(CALLS)


def generate(seed: int) -> Iterator[Request]:
    """Yields a write for each of SINGLE_CHANGES, and then random combinations without end."""
    for part, variant in SINGLE_CHANGES:
        yield build_request(_calls_with(part)[0], {part: variant})
    random = Random(seed)
    while True:
        changes = [random.choice(SINGLE_CHANGES) for _ in range(random.choice((1, 2, 2, 3)))]
        first_part, _ = changes[0]
        yield build_request(random.choice(_calls_with(first_part)), dict(changes))
