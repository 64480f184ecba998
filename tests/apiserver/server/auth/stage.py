"""Runs an API server among scripted OIDC issuers and webhooks, for the cases in testdata/.

A recording has `servers` (flags, files, issuers and setup steps) and `cases`. These steps prepare something:

    issuers    the state of $HTTPS/issuers/NAME: its keys, the headers of the keys, discovery fields, or "down"
    answers    the responses of $HTTPS/hooks/NAME; the last one is repeated, and one with delay_s comes too late
    sleep_s    moves the server's clock

These steps observe something, and `expect` is what kube-apiserver did:

    request    "METHOD PATH"; with `until`, it is retried until it gets that status code
    whoami     sends a SelfSubjectReview with this token
    review     sends a TokenReview of this token
    start      starts a server with these flags and files

$USER is the token of a user named $CASE. With `mentions`, an error need only have these phrases: the rest is Go's wording.
"""

import asyncio
import base64
import json
import re
import secrets
import ssl
import time
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cache
from itertools import groupby
from string import Template
from unittest.mock import patch

import aiohttp
import jwt
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from yarl import URL

from apiserver.cli.serve.flags import parse_flags
from apiserver.server import ApiServer
from apiserver.server.configuration import authorization_webhook, oidc_issuers, webhook_calls
from kvcluster import AsyncCluster
from kvcluster.support.errors import ConfigError
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca
from kvcluster.support.timing.timers import LoopClock
from tests.apiserver.servers import running
from tests.helpers.waiting import WAIT_S

AUTHENTICATION = "authentication.k8s.io/v1"


def generate_rsa_key():
    """Returns a key whose private exponent has 256 bytes, as in the recordings.

    A few random keys have a shorter one. Its base64 needs no padding, so a case that adds padding would change nothing.
    """
    while True:
        key = rsa.generate_private_key(65537, 2048)
        if key.private_numbers().d.bit_length() > 255 * 8:
            return key


KEY_TYPES = {
    "rsa": ("RS256", generate_rsa_key),
    "p256": ("ES256", lambda: ec.generate_private_key(ec.SECP256R1())),
    "p384": ("ES384", lambda: ec.generate_private_key(ec.SECP384R1())),
    "ed": ("EdDSA", ed25519.Ed25519PrivateKey.generate),
}


@cache
def key_named(name):
    """Returns the algorithm and the private key for a name such as "rsa" or "rsa-next"."""
    algorithm, generate = KEY_TYPES[name.partition("-")[0]]
    return algorithm, generate()


def public_jwk(name):
    algorithm, key = key_named(name)
    return jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True) | {"kid": name, "use": "sig"}


def map_strings(change, value):
    if isinstance(value, dict):
        return {name: map_strings(change, item) for name, item in value.items()}
    if isinstance(value, list):
        return [map_strings(change, item) for item in value]
    return change(value) if isinstance(value, str) else value


class SteppedClock(LoopClock):
    """A clock on which cached decisions age only when a step says so."""

    elapsed_s = 0.0

    def monotonic_s(self):
        return self.elapsed_s


class Stage(AsyncExitStack):
    """The files, peers and $VARIABLES of an API server. `names` are those of the cases, each of which gets a user."""

    def __init__(self, directory, names):
        super().__init__()
        self.directory = directory
        self.clock = SteppedClock()
        self.issuers, self.answers, self.signed = {}, {}, {}
        self.calls, self.fetches = [], Counter()
        self.tokens = {name.replace("/", "."): secrets.token_hex() for name in names}
        self.timeouts = []
        self.served_meanwhile = []

    async def __aenter__(self):
        authority, admin = make_ca(), secrets.token_hex()
        ca = authority[0].decode()
        certificate, key = (pem.decode() for pem in issue_client(authority, "server", ()))
        users = "".join(f"{token},{user},1000,testers\n" for user, token in self.tokens.items())
        self.write({"tokens.csv": f"{admin},admin,0,system:masters\n{users}"})
        self.write(
            {"tls.crt": certificate + ca, "tls.key": key}
        )  # the cases use it as a client certificate and as a CA
        self.write({"peer.pem": b"".join(issue_serving(authority, ["127.0.0.1"])).decode()})
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=ca)
        tls.load_cert_chain(self.directory / "peer.pem")
        tls.verify_mode = ssl.CERT_OPTIONAL

        app = web.Application()
        app.router.add_get("/issuers/{name}/{document:.*}", self.serve_issuer)
        app.router.add_post("/hooks/{name}", self.serve_webhook)
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        self.push_async_callback(runner.cleanup)
        for context in (tls, None):
            await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
        self.variables = {
            "DIR": str(self.directory),
            "ADMIN": admin,
            "CA": ca,
            "CA_QUOTED": json.dumps(ca),
            "CA_BASE64": base64.b64encode(ca.encode()).decode(),
            "HTTPS": f"https://127.0.0.1:{runner.addresses[0][1]}",
            "HTTP": f"http://127.0.0.1:{runner.addresses[1][1]}",
            "CLOSED": "127.0.0.1:1",
        }
        self.enter_context(patch.object(webhook_calls, "_cancellable_timeout", self.scripted_timeout))
        self.enter_context(
            patch.object(authorization_webhook, "BACKOFFS_S", [0] * len(authorization_webhook.BACKOFFS_S))
        )
        self.enter_context(patch.multiple(oidc_issuers, FIRST_DISCOVERY_WAIT_S=WAIT_S, FETCH_TIMEOUT_S=WAIT_S))
        return self

    @asynccontextmanager
    async def scripted_timeout(self, seconds, call):
        """Replaces the timeout of a webhook by one that only a late response ends, however slow the host is."""
        async with asyncio.timeout(None) as timeout:
            self.timeouts.append((seconds, timeout))
            yield

    async def serve_issuer(self, request):
        name, document = request.match_info["name"], request.match_info["document"]
        issuer, url = self.issuers.get(name, {}), self.expand(f"$HTTPS/issuers/{name}")
        if issuer.get("down"):
            return web.Response(status=503, text="down")
        if document == "keys":
            self.fetches[name] += 1
            keys = [public_jwk(key) for key in issuer.get("keys", ["rsa"])]
            return web.json_response({"keys": keys}, headers=issuer.get("headers"))
        if document == ".well-known/openid-configuration":
            return web.json_response({"issuer": url, "jwks_uri": f"{url}/keys"} | issuer.get("discovery", {}))
        return web.Response(status=404, text="not found")

    async def serve_webhook(self, request):
        review = await request.json()
        kind = {field: review[field] for field in ("apiVersion", "kind")}
        call = {"to": request.raw_path, **kind, "spec": review["spec"]}
        if "Authorization" in request.headers:
            call["authorization"] = request.headers["Authorization"]
        if request.get_extra_info("peercert"):
            call["has_certificate"] = True
        self.calls.append(call)
        responses = self.answers.get(request.match_info["name"], [{}])
        response = responses.pop(0) if len(responses) > 1 else responses[0]
        timeout_s, timeout = self.timeouts[-1]
        if response.get("delay_s", 0) > timeout_s:
            # While the webhook is silent, the server must serve others, such as the webhook itself.
            body = {"metadata": {"generateName": "meanwhile-"}}
            created = await self.send("POST /api/v1/namespaces/default/secrets", self.variables["ADMIN"], body)
            self.served_meanwhile.append(created["code"] == 201)
            timeout.reschedule(0)
        body = response.get("body", kind | {"status": response.get("status", {})})
        options = {"status": response.get("code", 200), "headers": response.get("headers")}
        return web.Response(text=body, **options) if isinstance(body, str) else web.json_response(body, **options)

    def expand(self, value):
        return map_strings(lambda string: Template(string).safe_substitute(self.variables), value)

    def generalize(self, string):
        for name, value in [*(("JWT", token) for token in self.signed.values()), *self.variables.items()]:
            string = string.replace(value, f"${name}")
        return re.sub(r"\d{4}-\d\d-\d\d \d\d:[\d:.]+ \S+ \w+( m=\S+)?", "$TIME", string)

    def write(self, files):
        for name, content in files.items():
            (self.directory / name).write_text(content if isinstance(content, str) else json.dumps(content))

    def token(self, spec):
        """Returns the token for a string, or for the description of a JWT, whose times are relative to now."""
        if not isinstance(spec, dict):
            return spec
        claims = {"iss": f"$HTTPS/issuers/{spec['issuer']}", "sub": "alice", "aud": "kubernetes", "exp": 600, "iat": 0}
        claims = self.expand(claims) | {"nonce": secrets.token_hex(8)} | spec.get("claims", {})
        claims |= {name: int(time.time()) + claims[name] for name in ("exp", "iat", "nbf") if name in claims}
        claims = {name: value for name, value in claims.items() if name not in spec.get("without", ())}
        key_name = spec.get("key", "rsa")
        algorithm, key = key_named(key_name)
        key_id = spec.get("kid", key_name)
        algorithm = spec.get("alg", algorithm)
        token = jwt.PyJWS().encode(
            json.dumps(claims).encode(), jwt.Key.load(key, algorithm), algorithm, key_id and {"kid": key_id}
        )
        return self.signed.setdefault(json.dumps(spec), token)

    @asynccontextmanager
    async def serving(self, settings):
        """Runs a server with the flags of `apiserver serve`."""
        settings = self.expand(settings)
        self.issuers = settings.get("issuers", {})
        self.write(settings.get("files", {}))
        common = ["--port=0", "--kubernetes-version=1.34", f"--token-auth-file={self.directory}/tokens.csv"]
        options, _ = parse_flags([*common, *settings["flags"]])
        async with (
            AsyncCluster(members=1) as store,
            running(ApiServer(options.config, store.client(), self.clock)) as self.server,
            aiohttp.ClientSession() as self.session,
        ):
            for step in settings.get("setup", ()):
                seen = await self.run(step)
                assert seen["code"] < 300, seen
            yield

    async def send(self, request, token, body=None, headers=None):
        method, path = request.split()
        headers = dict(headers or {})
        if token:
            headers["Authorization"] = f"Bearer {token}"
        url = URL(self.server.url + path, encoded=True)
        async with self.session.request(method, url, json=body, headers=headers, ssl=False) as response:
            code, content = response.status, await response.text()
            document = json.loads(content) if response.content_type == "application/json" else {}
        if code >= 400:
            return {"code": code, "text": document.get("message", content.strip())}
        if not document.get("kind", "").endswith("Review"):
            return {"code": code}
        seen = {"code": code, "status": document.get("status", {})}
        if error := seen["status"].pop("error", "") or seen["status"].pop("evaluationError", ""):
            seen["text"] = error
        return seen

    async def observe(self, step):
        if "whoami" in step:
            body = {"apiVersion": AUTHENTICATION, "kind": "SelfSubjectReview"}
            return await self.send(f"POST /apis/{AUTHENTICATION}/selfsubjectreviews", self.token(step["whoami"]), body)
        if "review" in step:
            spec = {"token": self.token(step["review"]), "audiences": step.get("audiences", [])}
            body = {"apiVersion": AUTHENTICATION, "kind": "TokenReview", "spec": spec}
            return await self.send(f"POST /apis/{AUTHENTICATION}/tokenreviews", self.variables["ADMIN"], body)
        if "request" in step:
            return await self.send(step["request"], self.token(step["token"]), step.get("body"), step.get("headers"))
        if "start" in step:
            try:
                async with self.serving(step["start"]):
                    return {"starts": True}
            except (ConfigError, OSError, ValueError) as error:
                return {"starts": False, "text": str(error)}
        return None

    def begin(self, name):
        user = name.replace("/", ".")
        self.answers, self.signed = {}, {}
        self.variables |= {"CASE": user, "USER": self.tokens[user]}

    async def run(self, step):
        """Runs a step, and returns its observation, or None."""
        step = self.expand({"token": "$USER"} | step)
        self.issuers |= step.get("issuers", {})
        self.answers |= step.get("answers", {})
        self.clock.elapsed_s += step.get("sleep_s", 0)
        self.calls.clear()
        self.fetches.clear()
        async with asyncio.timeout(WAIT_S):
            seen = await self.observe(step)
            while "until" in step and seen["code"] != step["until"]:
                seen = await self.observe(step)
        assert all(self.served_meanwhile)
        if seen is None:
            return None
        if self.calls and "until" not in step:
            seen["calls"] = [call | {"times": len(list(same))} for call, same in groupby(self.calls)]
        if "fetches" in step:
            seen["fetches"] = self.fetches[step["fetches"]]
        for field in step.get("omit", ()):
            seen.get("status", {}).pop(field, None)
        return map_strings(self.generalize, seen)
