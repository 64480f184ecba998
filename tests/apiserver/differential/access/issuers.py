"""Differential testing of OIDC key sets and discovery documents.

python -m tests.apiserver.differential.access.issuers    records which ones let a valid token pass kube-apiserver
"""

from __future__ import annotations

import asyncio
import json
import ssl
import tempfile
import time
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from typing import Any

import aiohttp
import jwt
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from apiserver.objects.meta import Object, decode_base64url
from benchmarks.control_planes import kubernetes
from kvcluster.support.security.pki import issue_serving, make_ca
from kvcluster.support.security.trust import load_certificate
from tests.apiserver.differential import recordings
from tests.apiserver.server.assembly.conftest import serving
from tests.apiserver.server.auth.stage import key_named, public_jwk

RECORDING = Path(__file__).parent / "testdata" / "issuers.jsonl.xz"
VALUES = (None, "", "AQAB", "a", 1, [], [None], {})
DISCOVERY = '"issuer": "$URL", "jwks_uri": "$URL/keys"'


def render(document: str, url: str = "", key_id: str = "") -> bytes:
    """Returns the body for a document, in which each character stands for a byte."""
    return document.replace("$URL", url).replace("$KID", key_id).encode("latin-1")


def _encode(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def _spellings(fields: str, name: str) -> Iterator[tuple[str, str]]:
    """Yields variants of the JSON object with these fields, of which one is called `name`."""
    document = f"{{{fields}}}"
    for spelling in (name, name.upper(), name.replace("s", "\\u017f"), name.replace("ss", "\\u00df")):
        yield f"spelled {spelling}", document.replace(f'"{name}"', f'"{spelling}"')
    for value in ("null", '""', "[]", "[{}]"):
        yield f"first {value}", f'{{"{name}": {value}, {fields}}}'
        yield f"last {value}", f'{{{fields}, "{name.title()}": {value}}}'
    for value in ("1e999", "9" * 5000, "NaN", '"\xff"', '"\\ud800"', '"\t"'):
        yield f"other {value[:8]!a}", f'{{{fields}, "other": {value}}}'
    for template in ("\xef\xbb\xbf@", " @\n", "@@", "[@]", "null", "{}", ""):
        yield f"as {template!a}", template.replace("@", document)


def list_discovery_documents() -> Iterator[tuple[str, str]]:
    """Yields names and documents. Each needs its own issuer, of which kube-apiserver allows 64."""
    yield from _spellings(DISCOVERY, "issuer")
    yield "final slash", '{"issuer": "$URL/", "jwks_uri": "$URL/keys"}'
    yield "capitals", '{"Issuer": "$URL", "JWKS_URI": "$URL/keys"}'
    endpoints = [f"{name}_endpoint" for name in ("authorization", "token", "userinfo", "device_authorization")]
    fields = (*endpoints, "jwks_uri", "id_token_signing_alg_values_supported", "scopes_supported")
    for field, value in product(fields, ("null", '"a"', '["ES256", null]', "[1]")):
        yield f"{field}={value}", f'{{{DISCOVERY}, "{field}": {value}}}'


def _certificate(key_name: str) -> x509.Certificate:
    name = x509.Name.from_rfc4514_string("CN=issuer")
    start, end = datetime(2020, 1, 1, tzinfo=UTC), datetime(2021, 1, 1, tzinfo=UTC)
    builder = x509.CertificateBuilder(name, name, key_named(key_name)[1].public_key(), 1, start, end)
    return builder.sign(key_named("ed")[1], None)


def _changed_keys(key: Object, key_name: str) -> Iterator[tuple[str, Object]]:
    yield "unchanged", key
    for field in key:
        without = {name: value for name, value in key.items() if name != field}
        yield f"no {field}", without
        yield f"capital {field}", without | {field.upper(): key[field]}
    fields = ("kty", "kid", "crv", "use", "alg", "key_ops", "x5c", "x5u", "x5t", "x5t#S256", *"kxynedpq", "dp", "qi")
    for field, value in product(fields, VALUES):
        yield f"{field}={value!r}", key | {field: value}
    for field in sorted(key.keys() & set("kxyned")):
        text, data = key[field], decode_base64url(key[field])
        yield f"padded {field}", key | {field: text + "=" * (-len(text) % 4)}
        yield f"line break in {field}", key | {field: f"{text[:2]}\r\n{text[2:]}"}
        yield f"space in {field}", key | {field: f"{text} "}
        yield f"leading zero in {field}", key | {field: _encode(b"\0" + data)}
        yield f"zeros in {field}", key | {field: _encode(bytes(len(data)))}
    for curve in ("Ed448", "X25519", "secp256k1", "P-521"):
        yield curve, key | {"crv": curve}
    yield "URL", key | {"x5u": "https://127.0.0.1/chain"}

    certificate = _certificate(key_name)
    own = b64encode(certificate.public_bytes(serialization.Encoding.DER)).decode()
    other = b64encode(_certificate("p384").public_bytes(serialization.Encoding.DER)).decode()
    chains = {"own": [own, other], "other": [other], "broken": [own, "AQAB"], "wrapped": [f"{own[:64]}\n{own[64:]}"]}
    for name, chain in chains.items():
        yield f"{name} chain", key | {"x5c": chain}
    for (field, algorithm), chain in product((("x5t", hashes.SHA1()), ("x5t#S256", hashes.SHA256())), ([], [own])):
        digest = certificate.fingerprint(algorithm)
        forms = {"right": digest, "hex": digest.hex().encode(), "wrong": digest[::-1], "double": digest * 2}
        for name, form in forms.items():
            yield f"{name} {field}, chain of {len(chain)}", key | {field: _encode(form), "x5c": chain}


def list_key_sets() -> Iterator[tuple[str, str, str]]:
    """Yields names, the names of the signing keys, and documents. $KID is the ID in the token."""
    good = public_jwk("rsa") | {"kid": "$KID"}
    for name, document in _spellings(f'"keys": [{json.dumps(good)}]', "keys"):
        yield name, "rsa", document
    for value in VALUES:
        yield f"entry {value!r}", "rsa", json.dumps({"keys": [good, value]})
    for fields in ('"use": "sig"', '"a": 1, "a": 1', '"a": {"b": 1, "b": 1}'):
        yield f"duplicate {fields}", "rsa", f'{{"keys": [{json.dumps(good)[:-1]}, {fields}}}]}}'
    yield "shared ID", "rsa", json.dumps({"keys": [public_jwk("p256") | {"kid": "$KID"}, good]})

    unused = {"ed symmetric": {"kty": "oct", "k": "AQAB"}}
    for key_name in ("rsa", "p256", "ed"):
        algorithm, key = key_named(key_name)
        private = jwt.get_algorithm_by_name(algorithm).to_jwk(key, as_dict=True)
        unused |= {f"{key_name} public": public_jwk(key_name), f"{key_name} private": private}
        yield f"signing {key_name} private", key_name, json.dumps({"keys": [private | {"kid": "$KID"}]})
    for name, key in unused.items():
        for change, changed in _changed_keys(key, name.split()[0]):
            yield f"unused {name}, {change}", "rsa", json.dumps({"keys": [changed, good]})
    for key_name in ("rsa", "p256"):
        for change, changed in _changed_keys(public_jwk(key_name) | {"kid": "$KID"}, key_name):
            yield f"signing {key_name}, {change}", key_name, json.dumps({"keys": [changed]})


def sign(key_name: str, key_id: str, claims: Object) -> str:
    algorithm, key = key_named(key_name)
    return jwt.encode(claims, jwt.Key.load(key, algorithm), algorithm, {"kid": key_id})


async def record(directory: Path) -> None:
    discoveries, bodies = dict(list_discovery_documents()), {}

    async def serve(request: web.BaseRequest) -> web.Response:
        return web.Response(body=bodies[str(request.url)], content_type="application/json")

    async def is_accepted(url: str, key_name: str, key_set: str) -> bool:
        key_id = f"key-{len(rows)}"  # an unknown ID makes the server fetch the keys again
        bodies[f"{url}/keys"] = render(key_set, key_id=key_id)
        token = sign(key_name, key_id, {"iss": url, "aud": "a", "sub": "ada", "exp": int(time.time()) + 600})
        async with client.get(f"{server}/api", headers={"Authorization": f"Bearer {token}"}, ssl=False) as response:
            await response.read()
            assert response.status in (200, 401)
            return response.ok

    authority, tls = make_ca(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_certificate(tls, b"".join(issue_serving(authority, ["127.0.0.1"])))
    rows: list[Any] = []
    async with serving(serve, tls) as base, aiohttp.ClientSession() as client:
        urls, issuers = {name: f"{base}/{number}" for number, name in enumerate(discoveries)}, []
        for name, url in urls.items():
            bodies[f"{url}/.well-known/openid-configuration"] = render(discoveries[name], url)
            issuer = {"url": url, "audiences": ["a"], "certificateAuthority": authority.certificate.decode()}
            issuers.append({"issuer": issuer, "claimMappings": {"username": {"claim": "sub", "prefix": ""}}})
        config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": issuers}
        (directory / "issuers.json").write_text(json.dumps(config))
        with kubernetes(f"--authentication-config={directory}/issuers.json", only_api=True) as plane:
            server = json.loads(plane.kubeconfig.read_text())["clusters"][0]["cluster"]["server"]
            await asyncio.sleep(15)  # the start has blocked the issuers, and discovery is repeated every 10 s
            _, key_name, valid_set = next(list_key_sets())
            for name, url in urls.items():
                rows.append((f"discovery: {name}", await is_accepted(url, key_name, valid_set)))
            for name, key_name, key_set in list_key_sets():
                rows.append((f"keys: {name}", await is_accepted(f"{base}/0", key_name, key_set)))
    recordings.save(RECORDING, rows)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(record(Path(temporary)))
