"""The HTTPS server of the generated webhooks. It records the reviews that one API server sends."""

from __future__ import annotations

import asyncio
import base64
import ssl
import tempfile
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from aiohttp import web

from apiserver.client import Object
from kvcluster.support.security.pki import issue_serving, make_ca, write_pair
from tests.apiserver.differential.webhooks.behaviors import respond
from tests.apiserver.differential.webhooks.scenarios import USER


class Endpoint:
    """Serves all webhooks, each under its name as the path.

    Attributes:
        url: The URL of the server.
        ca_bundle: The caBundle for its certificate.
        reviews: The reviews since `begin`, each with the name of its webhook and its query.
        probes: The paths of the webhooks that have reviewed a probe.
        is_hanging: Set when a webhook withholds its response.
        may_respond: Releases that webhook.
    """

    def __init__(self) -> None:
        self.url = self.ca_bundle = ""
        self.probes: set[str] = set()
        self.begin({})

    def begin(self, behaviors: dict[str, Object]) -> None:
        """Starts a case, with the behavior of each webhook."""
        self.reviews: list[Object] = []
        self.is_hanging, self.may_respond = asyncio.Event(), asyncio.Event()
        self._behaviors = behaviors
        self._calls: Counter[str] = Counter()

    async def handle(self, incoming: web.BaseRequest) -> web.Response:
        review, name = await incoming.json(), incoming.path[1:]
        request, behavior = review["request"], {}
        if name == "convert":
            return web.json_response(_convert(review))
        if name.startswith("probe"):
            self.probes.add(name)
        elif request["userInfo"]["username"] == USER:
            behavior = self._behaviors.get(name, {})
            self.reviews.append({"webhook": name, "query": incoming.query_string, **review})
        elif request["resource"]["resource"] == "poddisruptionbudgets":  # the server's own write, for an eviction
            self.reviews.append({"webhook": name, "query": incoming.query_string, **review})
        self._calls[name] += bool(behavior)
        if "busy" in behavior and self._calls[name] <= behavior["busy"][1]:
            return web.Response(status=behavior["busy"][0], text="busy", headers={"Retry-After": "0"})
        if behavior.get("hangs"):
            self.is_hanging.set()
            await self.may_respond.wait()
        code, content_type, body = respond(review, name.partition(".")[0], behavior)
        return web.Response(status=code, body=body.encode(), headers={"Content-Type": content_type})


def _convert(review: Object) -> Object:
    """Converts gadgets. Their size is ten times as large in v2, and only v2 has the label `converted`."""
    request = review.pop("request")
    is_v2 = request["desiredAPIVersion"].endswith("v2")
    for obj in request["objects"]:
        obj["apiVersion"] = request["desiredAPIVersion"]
        if isinstance(obj.get("spec", {}).get("size"), int):
            obj["spec"]["size"] = obj["spec"]["size"] * 10 if is_v2 else obj["spec"]["size"] // 10
        labels = obj.setdefault("metadata", {}).setdefault("labels", {})
        labels.pop("converted", None)
        obj["metadata"]["labels"] = labels | {"converted": "yes"} if is_v2 else labels or None
    response = {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]}
    return {**review, "response": response}


@asynccontextmanager
async def serve_webhooks() -> AsyncIterator[Endpoint]:
    endpoint, authority = Endpoint(), make_ca()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        write_pair(directory, "ca", authority)
        write_pair(directory, "server", issue_serving(authority, ["127.0.0.1"]))
        context.load_cert_chain(directory / "server.crt", directory / "server.key")
        endpoint.ca_bundle = base64.b64encode((directory / "ca.crt").read_bytes()).decode()
    runner = web.ServerRunner(web.Server(endpoint.handle, access_log=None, handler_cancellation=True))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
        endpoint.url = f"https://127.0.0.1:{runner.addresses[0][1]}"
        yield endpoint
    finally:
        await runner.cleanup()
