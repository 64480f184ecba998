"""TLS keeps the real time, so a webhook's certificate that has expired by the cluster's clock only causes a warning."""

from __future__ import annotations

import asyncio

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from apiserver import LocalCluster
from kvcluster.support.security.pki import LEAF_DAYS

WEBHOOK = {
    "name": "allow.example.com",
    "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["CREATE"]}],
    "sideEffects": "None",
    "admissionReviewVersions": ["v1"],
    "clientConfig": {"service": {"namespace": "default", "name": "hook"}},
}
CONFIGURATION = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "allow"},
    "webhooks": [WEBHOOK],
}


async def allow(request: web.BaseRequest) -> web.Response:
    review = await request.json()
    response = {"uid": review.pop("request")["uid"], "allowed": True}
    return web.json_response({**review, "response": response})


def test_a_certificate_that_has_expired_by_the_clusters_clock_causes_one_warning(tmp_path, caplog):
    def find_warnings() -> list[str]:
        return [message for message in caplog.messages if "the certificate of the webhook" in message]

    async def play() -> None:
        async with LocalCluster(time="manual", nodes=0) as cluster:
            kube = cluster.aio
            secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "secret-"}}
            endpoint = await kube.install_webhooks(CONFIGURATION, tmp_path / "certs")
            server = RawTestServer(allow, port=endpoint.port)
            await server.start_server(ssl=endpoint.ssl_context())
            try:
                await kube.advance(hours=24 * (LEAF_DAYS - 1))
                await kube.create(secret)
                assert not find_warnings()

                await kube.advance(hours=48)
                await kube.create(secret)
                await kube.create(secret)
                (warning,) = find_warnings()
                assert f"127.0.0.1:{endpoint.port} expired at" in warning
            finally:
                await server.close()

    asyncio.run(play())
