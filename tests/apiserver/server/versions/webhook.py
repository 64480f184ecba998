"""A conversion webhook for the transcripts. In v2, the fields `old` and `replicas` of the spec are `new` and `count`."""

from __future__ import annotations

import base64
import ssl
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from aiohttp import web

from apiserver.client import Object
from kvcluster.support.security.pki import issue_serving, make_ca, write_pair
from tests.apiserver.server.assembly.conftest import serving

_RENAMED = (("old", "new"), ("replicas", "count"))

FAULTS: dict[str, Callable[[Object, Object], object]] = {
    "": lambda review, obj: None,
    "failure": lambda review, obj: review["response"].update(result={"status": "Failure", "message": "no idea"}),
    "no-result": lambda review, obj: review["response"].pop("result"),
    "no-response": lambda review, obj: review.pop("response"),
    "other-uid": lambda review, obj: review["response"].update(uid="x"),
    "no-review-kind": lambda review, obj: review.pop("kind"),
    "no-review-version": lambda review, obj: review.pop("apiVersion"),
    "no-review-type": lambda review, obj: (review.pop("kind"), review.pop("apiVersion")),
    "other-review-version": lambda review, obj: review.update(apiVersion="apiextensions.k8s.io/v1beta1"),
    "no-objects": lambda review, obj: review["response"].pop("convertedObjects"),
    "two-objects": lambda review, obj: review["response"]["convertedObjects"].append(obj),
    "empty-object": lambda review, obj: obj.clear(),
    "other-version": lambda review, obj: obj.update(apiVersion="ex.io/v9"),
    "other-kind": lambda review, obj: obj.update(kind="Other"),
    "no-metadata": lambda review, obj: obj.pop("metadata"),
    "adds-metadata": lambda review, obj: obj.setdefault("metadata", {}),
    "other-name": lambda review, obj: obj["metadata"].update(name="other"),
    "no-namespace": lambda review, obj: obj["metadata"].pop("namespace"),
    "no-object-uid": lambda review, obj: obj["metadata"].pop("uid"),
    "adds-finalizer": lambda review, obj: obj["metadata"].update(finalizers=["ex.io/x"], generation=9),
    "sets-labels": lambda review, obj: obj["metadata"].update(labels={"a": "b"}, annotations={}),
    "invalid-label": lambda review, obj: obj["metadata"].update(labels={"/a": ""}),
    "invalid-annotation": lambda review, obj: obj["metadata"].update(annotations={"/a": ""}),
    "numeric-label": lambda review, obj: obj["metadata"].update(labels={"a": 1}),
    "list-of-labels": lambda review, obj: obj["metadata"].update(labels=[]),
    "unknown-field": lambda review, obj: obj["spec"].update(unknown="x"),
    "null-field": lambda review, obj: obj["spec"].update(both=None),
    "numeric-field": lambda review, obj: obj["spec"].update(both=1),
}
"""The ways to misbehave. Each function changes the ConversionReview of the response, or its first object."""


class Webhook:
    """A running webhook. `config` is its clientConfig, and `fault` a key of `FAULTS`."""

    def __init__(self) -> None:
        self.config: Object = {}
        self.fault = ""

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        review = await request.json()
        sent = review.pop("request")
        for obj in sent["objects"]:
            obj["apiVersion"] = sent["desiredAPIVersion"]
            for names in _RENAMED:
                source, target = names if obj["apiVersion"].endswith("/v2") else names[::-1]
                if source in (obj.get("spec") or {}):
                    obj["spec"][target] = obj["spec"].pop(source)
        review["response"] = {"uid": sent["uid"], "result": {"status": "Success"}, "convertedObjects": sent["objects"]}
        FAULTS[self.fault](review, sent["objects"][0])
        return web.json_response(review)


@asynccontextmanager
async def running_webhook() -> AsyncIterator[Webhook]:
    authority, webhook = make_ca(), Webhook()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as directory:
        write_pair(Path(directory), "hook", issue_serving(authority, ["127.0.0.1"]))
        context.load_cert_chain(f"{directory}/hook.crt", f"{directory}/hook.key")
    async with serving(webhook.handle, context) as url:
        webhook.config = {"url": url, "caBundle": base64.b64encode(authority.certificate).decode()}
        yield webhook
