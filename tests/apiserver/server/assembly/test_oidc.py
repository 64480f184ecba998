"""OIDC beyond the recorded cases: the documented recipe, forged tokens, failing issuers, and the protection of a server."""

from __future__ import annotations

import asyncio
import json
import logging
import re
import ssl
from pathlib import Path

import aiohttp
import jwt
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from apiserver import AccessConfig, ApiServerConfig, LocalCluster
from apiserver.cli.serve.flags import parse_flags, with_tls
from apiserver.cluster.runtimes import access_control_for
from apiserver.server.assembly.access_control import AccessControl
from apiserver.server.auth import InvalidTokenError
from apiserver.server.auth.authentication_config import load_authentication_config
from apiserver.server.configuration import oidc_issuers
from apiserver.server.http import authenticate_early
from apiserver.server.upstreams import Egress
from kvcluster.support.errors import ConfigError
from kvcluster.support.security.pki import issue_serving, make_ca
from kvcluster.support.security.trust import load_certificate
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timers import LoopClock
from tests.helpers.waiting import WAIT_S

DAY_S = 24 * 3600


class Provider:
    """An issuer with one key. `responses` replaces the next response for a path."""

    def __init__(self):
        self.access = AccessConfig()
        self.responses = {}
        self.key_fetches = 0
        self.is_responding = asyncio.Event()
        self.is_responding.set()
        self.rotate()

    def rotate(self):
        self.algorithm, self.key = "ES256", ec.generate_private_key(ec.SECP256R1())

    def claims(self):
        return {"iss": self.access.oidc_issuer_url, "aud": "kubernetes", "sub": "ada", "exp": unpatched.time() + DAY_S}

    def token(self, **claims):
        key = jwt.Key.load(self.key, self.algorithm)
        return jwt.PyJWS().encode(json.dumps(self.claims() | claims).encode(), key, self.algorithm)

    async def serve(self, request):
        await self.is_responding.wait()
        if request.path in self.responses:
            return self.responses.pop(request.path)
        if not request.path.endswith("/keys"):
            url = self.access.oidc_issuer_url
            return web.json_response({"issuer": url, "jwks_uri": f"{url}/keys"})
        self.key_fetches += 1
        key = jwt.get_algorithm_by_name(self.algorithm).to_jwk(self.key.public_key(), as_dict=True)
        return web.json_response({"keys": [key]}, headers={"Cache-Control": "max-age=3600"})


class SteppedClock(LoopClock):
    """The test sets its monotonic time, and ends its sleeps."""

    def __init__(self):
        self.elapsed_s = 0
        self.wakeup = asyncio.Semaphore(0)

    def monotonic_s(self):
        return self.elapsed_s

    async def sleep(self, delay_s):
        await self.wakeup.acquire()


@pytest.fixture
async def provider(tmp_path, monkeypatch):
    monkeypatch.setattr(oidc_issuers, "FIRST_DISCOVERY_WAIT_S", WAIT_S)
    monkeypatch.setattr(oidc_issuers, "FETCH_TIMEOUT_S", WAIT_S)
    authority, context = make_ca(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_certificate(context, b"".join(issue_serving(authority, ["127.0.0.1"])))
    (tmp_path / "issuer.crt").write_bytes(authority.certificate)
    provider = Provider()
    server = RawTestServer(provider.serve)
    await server.start_server(ssl=context)
    provider.access = AccessConfig(
        oidc_issuer_url=f"https://127.0.0.1:{server.port}",
        oidc_client_id="kubernetes",
        oidc_ca_file=str(tmp_path / "issuer.crt"),
        oidc_username_prefix="-",
        oidc_signing_algs=("ES256",),
    )
    yield provider
    provider.is_responding.set()
    await server.close()


@pytest.fixture
def issuer_clock():
    return SteppedClock()


@pytest.fixture
async def issuers(provider, issuer_clock):
    issuers = oidc_issuers.OidcIssuers(load_authentication_config(provider.access).issuers, issuer_clock, Egress())
    yield issuers
    await issuers.stop()


async def whoami(server, token, **headers):
    """Returns the user of a token, or the status code of its rejection."""
    url = f"{server.url}/apis/authentication.k8s.io/v1/selfsubjectreviews"
    if token:
        headers["Authorization"] = f"Bearer {token}"
    async with aiohttp.ClientSession() as session, session.post(url, json={}, headers=headers, ssl=False) as response:
        return (await response.json())["status"]["userInfo"] if response.ok else response.status


def write_config(directory, **fields):
    path = directory / "authentication.yaml"
    header = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration"}
    path.write_text(json.dumps(header | fields))
    return AccessConfig(tls=True, authentication_config=str(path))


@pytest.mark.integration
async def test_the_documented_recipe_works(start, provider):
    page = (Path(__file__).parents[4] / "docs" / "access.md").read_text()
    line = " ".join(re.findall(r"^    .*--oidc-.*", page, re.MULTILINE))
    line = line.replace("https://login.example", provider.access.oidc_issuer_url)
    options, _ = parse_flags(line.replace("issuer.crt", provider.access.oidc_ca_file).split())
    provider.algorithm, provider.key = "RS256", rsa.generate_private_key(65537, 2048)
    user = await whoami(await start(options.config.access), provider.token(email="ada@example.com", groups=["dev"]))
    assert user == {"username": "ada@example.com", "groups": ["dev", "system:authenticated"]}


async def test_oidc_alone_closes_a_server_and_no_token_is_logged(start, provider, caplog):
    caplog.set_level(logging.DEBUG)
    server = await start(provider.access)
    valid = provider.token()
    assert (await whoami(server, valid))["username"] == "ada"
    assert await whoami(server, valid, Host="rebound.example") == 403
    assert await whoami(server, "") == 401
    invalid = [
        "an-opaque-token",
        jwt.encode(provider.claims(), None, "none"),
        jwt.encode(provider.claims(), jwt.Key.load(b"k" * 32, "HS256"), "HS256"),
        jwt.encode(provider.claims(), jwt.Key.load(Provider().key, "ES256"), "ES256"),
        provider.token(exp=1),
    ]
    for claim in provider.claims():
        invalid += [provider.token(**{claim: value}) for value in (True, [[]], {}, -(10**17), 1e300, float("nan"))]
    for token in invalid:
        assert await whoami(server, token) == 401
    assert not [token for token in (valid, *invalid) if token in caplog.text]


@pytest.mark.integration
async def test_tokens_do_not_follow_a_virtual_clock(provider):
    with LocalCluster(nodes=0, time="manual", access=provider.access) as cluster:
        await cluster.aio.advance(2 * DAY_S)
        assert (await whoami(cluster, provider.token()))["username"] == "ada"


async def test_a_silent_issuer_stops_neither_the_server_nor_other_users(start, provider, monkeypatch):
    monkeypatch.setattr(oidc_issuers, "FIRST_DISCOVERY_WAIT_S", 0)
    provider.is_responding.clear()
    server = await start(provider.access)
    assert await whoami(server, provider.token()) == 401
    assert (await whoami(server, server.credentials.token))["username"] == "kubernetes-admin"


async def test_no_request_is_served_that_middleware_has_seen_without_a_user(start, provider):
    server, names = await start(provider.access), []

    async def audit(request, serve):
        names.append((await authenticate_early(request)).name)
        return await serve(request)

    server.interceptor = audit
    provider.responses["/keys"] = web.Response(status=503)
    assert await whoami(server, provider.token()) == 401
    assert (await whoami(server, provider.token()))["username"] == "ada"
    assert names == ["", "ada"]


async def test_discovery_is_retried(issuers, provider, issuer_clock):
    provider.responses["/.well-known/openid-configuration"] = web.Response(status=503)
    others = asyncio.all_tasks()
    issuers.start()
    (discovery,) = asyncio.all_tasks() - others
    with pytest.raises(InvalidTokenError, match="not initialized"):
        await issuers.find_user(provider.token())
    issuer_clock.wakeup.release()
    await discovery
    assert await issuers.find_user(provider.token())


async def test_keys_are_fetched_once_during_their_max_age(issuers, provider, issuer_clock):
    provider.responses["/keys"] = web.Response(status=302, headers={"Location": "/moved/keys"})
    issuers.start()
    assert all(await asyncio.gather(*(issuers.find_user(provider.token()) for _ in range(5))))
    provider.rotate()
    with pytest.raises(InvalidTokenError, match="signature"):
        await issuers.find_user(provider.token())
    assert provider.key_fetches == 1
    issuer_clock.elapsed_s = 3600
    assert await issuers.find_user(provider.token())


@pytest.mark.parametrize(("age_s", "other_tokens"), [(10, 0), (0, 1)], ids=["expired", "evicted"])
async def test_a_token_outlives_its_key_only_while_it_is_cached(
    issuers, provider, issuer_clock, monkeypatch, age_s, other_tokens
):
    monkeypatch.setattr(oidc_issuers, "MAX_CACHED_TOKENS", 2)
    issuers.start()
    old = provider.token()
    assert await issuers.find_user(old)
    issuer_clock.elapsed_s = 3600
    assert await issuers.find_user(old)
    provider.rotate()
    assert await issuers.find_user(provider.token())
    assert await issuers.find_user(old)

    issuer_clock.elapsed_s += age_s
    for _ in range(other_tokens):
        assert await issuers.find_user(provider.token(sub="bob"))
    with pytest.raises(InvalidTokenError, match="signature"):
        await issuers.find_user(old)


async def test_an_unusable_key_set_replaces_no_keys(issuers, provider, issuer_clock):
    issuers.start()
    known = provider.token()
    assert await issuers.find_user(known)
    provider.rotate()
    issuer_clock.elapsed_s = 3600
    too_long = "{}" + " " * oidc_issuers.MAX_DOCUMENT_BYTES
    for body in ("<html>", "[]", '{"keys":7}', '{"keys":[{}]}', '{"keys":[{"kty":"RSA","n":1,"e":1}]}', too_long):
        provider.responses["/keys"] = web.Response(text=body)
        with pytest.raises(InvalidTokenError, match="fetching keys"):
            await issuers.find_user(provider.token())
        issuer_clock.elapsed_s += oidc_issuers.TOKEN_CACHE_S
        assert await issuers.find_user(known)


async def test_distributed_groups_are_rejected(start, provider):
    server = await start(provider.access._replace(oidc_groups_claim="groups"))
    token = provider.token(_claim_names={"groups": "a"}, _claim_sources={"a": {"endpoint": "https://groups.example"}})
    assert await whoami(server, token) == 401


@pytest.mark.parametrize(
    "entry",
    [
        {"claimMappings": {"groups": {"expression": "claims.roles"}}},
        {"claimMappings": {"extra": [{"key": "example.com/a", "valueExpression": "claims.a"}]}},
        {"claimValidationRules": [{"expression": "false"}]},
        {"userValidationRules": [{"expression": "false"}]},
    ],
)
def test_cel_is_rejected(entry, tmp_path):
    with pytest.raises(ValueError, match="does not support CEL"):
        load_authentication_config(write_config(tmp_path, jwt=[entry]))


def test_a_flag_needs_an_issuer_even_with_its_default_value():
    with pytest.raises(ConfigError, match="must be specified together"):
        parse_flags(["--oidc-username-claim=sub"])


def test_real_runtimes_get_tls_and_rbac_with_each_setting():
    for field in ("authentication_config", *(field for field in AccessConfig._fields if "oidc" in field)):
        access = AccessConfig(**{field: "x"})
        assert not access.is_open
        for given in (access, with_tls(ApiServerConfig(access=access)).access):
            secured = access_control_for(given, "process")
            assert (secured.tls, secured.authorization_modes) == (True, ("RBAC",))


async def test_anonymous_administrators_need_a_loopback_address(start, tmp_path):
    access = write_config(tmp_path, anonymous={"enabled": True})
    server = await start(access)
    assert (await whoami(server, ""))["username"] == "system:anonymous"
    with pytest.raises(ValueError, match="--insecure"):
        AccessControl(access, "192.0.2.1", server.registry, "", None, egress=Egress())
