"""Plays scenarios on one API server, and reduces what happens to what must be equal on all servers."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import groupby
from typing import Any
from urllib.parse import parse_qsl

from apiserver.client import Object, Transport
from apiserver.objects.meta import merge_patch
from tests.apiserver.differential.webhooks.endpoint import Endpoint
from tests.apiserver.differential.webhooks.scenarios import USER
from tests.apiserver.differential.webhooks.subjects import CA_BUNDLE, GROUP, UNSTORED, WEBHOOK_URL, crds
from tests.apiserver.server.parity.api import CRDS
from tests.helpers.waiting import WAIT_S

_JSON, _MERGE_PATCH, _APPLY = "application/json", "application/merge-patch+json", "application/apply-patch+yaml"
_AS_USER = [("Impersonate-User", USER), ("Impersonate-Group", "system:masters")]
_POLL_S = 0.01
_SETTLE_S = 0.3
"""The time for a server to notice that its client has left, and to store an object that it should not store."""
_PROBE = {"metadata": {"name": "probe"}, "template": {"spec": {"containers": [{"name": "c", "image": "i"}]}}}
_VOLATILE = [
    (re.compile(pattern), replacement)
    for pattern, replacement in (
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "$UID"),
        (r"20[2-9]\d-\d\d-\d\dT\d\d:\d\d:\d\dZ", "$TIME"),
        (r'(?<="resourceVersion": ")\d\d+|(?<=in record \()\d\d+|(?<=in object meta: )\d\d+', "$RV"),
        (r"(?<=generated-)[a-z0-9]{5}\b|(?<=kube-api-access-)[a-z0-9]{5}", "xxxxx"),
        (r"(?<=Key: )/registry", ""),  # kube-apiserver omits it in a dry run
        (r"\b10\.\d+\.\d+\.\d+", "$IP"),
        (r'(?<="token": ")[^"]{20,}', "$TOKEN"),
        (r"https://kubernetes\.default\.svc[a-z.]*", "$ISSUER"),
    )
]


class Player:
    """Plays one scenario after the other. Call `start` first."""

    def __init__(self, transport: Transport, endpoint: Endpoint) -> None:
        self._transport = transport
        self._endpoint = endpoint
        self._played = 0
        self._values = {WEBHOOK_URL: endpoint.url, CA_BUNDLE: endpoint.ca_bundle}

    async def start(self) -> None:
        """Installs the CRDs, and waits until they are served."""
        for crd in crds():
            await self._prepare("POST", CRDS, crd)
            await _until(partial(self._is_established, crd))

    async def _is_established(self, crd: Object) -> bool:
        """Also backdates that condition: kube-apiserver delays creates for new CRDs by 2 s."""
        url = f"{CRDS}/{crd['metadata']['name']}"
        conditions = (await self._call("GET", url))[1]["status"]["conditions"] or []
        is_served = (await self._call("GET", f"/apis/{GROUP}/v1/{crd['spec']['names']['plural']}"))[0] == 200
        if not is_served or [condition["status"] for condition in conditions] != ["True", "True"]:
            return False
        backdated = [condition | {"lastTransitionTime": "2020-01-01T00:00:00Z"} for condition in conditions]
        await self._prepare("PATCH", f"{url}/status", {"status": {"conditions": backdated}}, _MERGE_PATCH)
        return True

    async def play(self, scenario: Object) -> list[Object]:
        """Returns the outcome of each case: its reviews, its response and the stored object."""
        self._played += 1
        self._values["$NAMESPACE"] = f"case-{self._played:05}"
        await self._create_namespace(scenario)
        await self._configure(scenario["webhooks"])
        return [await self._play_case(case) for case in scenario["cases"]]

    # ---- the setting ----

    async def _create_namespace(self, scenario: Object) -> None:
        await self._prepare(
            "POST", "/api/v1/namespaces", {"metadata": {"name": "$NAMESPACE", "labels": scenario["labels"]}}
        )
        await self._prepare("POST", "/api/v1/namespaces/$NAMESPACE/serviceaccounts", {"metadata": {"name": "default"}})
        if scenario["budget"] is not None:
            url = "/apis/policy/v1/namespaces/$NAMESPACE/poddisruptionbudgets"
            await self._prepare("POST", url, {"metadata": {"name": "all"}, "spec": {"selector": {}, "minAvailable": 1}})
            counts = {"observedGeneration": 1, "disruptionsAllowed": scenario["budget"], "desiredHealthy": 1}
            await self._prepare("PATCH", f"{url}/all/status", {"status": counts}, _MERGE_PATCH)

    async def _configure(self, configurations: dict[str, list[Object]]) -> None:
        """Replaces the configurations. Each gets a webhook with a new path, which shows when it is in effect."""
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["podtemplates"], "operations": ["CREATE"]}
        probe = {"name": "probe.example.com", "rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"]}
        paths = set()
        for name, webhooks in configurations.items():
            paths.add(path := f"probe-{self._played}-{name}")
            kind = f"{name.partition('-')[0].title()}WebhookConfiguration"
            served = [*(_served_at(webhook, webhook["name"]) for webhook in webhooks), _served_at(probe, path)]
            body = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}}
            url = f"/apis/{body['apiVersion']}/{kind.lower()}s/{name}?fieldManager=player"
            await self._prepare("PATCH", url, body | {"webhooks": served}, _APPLY)

        async def is_in_effect() -> bool:
            await self._prepare("POST", "/api/v1/namespaces/$NAMESPACE/podtemplates?dryRun=All", _PROBE)
            return paths <= self._endpoint.probes

        await _until(is_in_effect)

    async def _prepare(self, method: str, url: str, body: Object, content_type: str = _JSON) -> None:
        code, response, _ = await self._call(method, url, body, content_type)
        assert code < 300, response

    # ---- a case ----

    async def _play_case(self, case: Object) -> Object:
        body = case.get("body")
        if "edit" in case or re.search(r"\$(UID|RV)", str(body)):
            is_scale = "/scale?" in case["url"]
            code, current, _ = await self._call("GET", case["object"] + "/scale" * is_scale)
            metadata = current["metadata"] if code == 200 else {"uid": "missing", "resourceVersion": "1"}
            self._values |= {"$UID": metadata["uid"], "$RV": metadata["resourceVersion"]}
            if "edit" in case:
                body = merge_patch(current if code == 200 else body, case["edit"])
        self._endpoint.begin(case["behaviors"])
        response = await self._send(case, body)
        reviews = self._endpoint.reviews
        self._endpoint.begin({})
        code, stored, _ = await self._call("GET", case["object"])
        outcome = {
            "reviews": _in_stable_order(reviews),
            "response": response,
            "stored": stored if code == 200 else code,
        }
        text = json.dumps(outcome).replace(self._values["$NAMESPACE"], "$NAMESPACE").replace(self._endpoint.url, "$URL")
        for pattern, replacement in _VOLATILE:
            text = pattern.sub(replacement, text)
        return json.loads(text, object_hook=_sort_managers)

    async def _send(self, case: Object, body: Any) -> Object:
        """Sends the request of a case. If the case `ends` it while a webhook hangs, there is no response to compare."""
        url = case["url"]
        if case.get("ends") == "timeout":
            url = url.replace("timeout=30m", "") + "&timeout=1s"
        sending = asyncio.ensure_future(self._call(case["method"], url, body, case.get("type", _JSON), _AS_USER))
        hanging = asyncio.ensure_future(self._endpoint.is_hanging.wait())
        await asyncio.wait([sending, hanging], return_when=asyncio.FIRST_COMPLETED)
        hanging.cancel()
        if self._endpoint.is_hanging.is_set() and "ends" in case:
            if case["ends"] == "disconnect":
                await asyncio.sleep(_SETTLE_S)  # for the calls that run in parallel
                sending.cancel()
            (result,) = await asyncio.gather(sending, return_exceptions=True)
            await asyncio.sleep(_SETTLE_S)
            self._endpoint.may_respond.set()
            await asyncio.sleep(_SETTLE_S)
            # In kube-apiserver, the timeout of the request (504) races with that of the call (500).
            return {"failed": isinstance(result, BaseException) or result[0] in (500, 504)}
        code, content, warnings = await sending
        self._endpoint.may_respond.set()
        if code < 300 and url.partition("?")[0] in UNSTORED:
            content.pop("status", None)  # it depends on the server's authentication and authorization
        if "connects" in case and code in (404, 503) and "admission webhook" not in content.get("message", ""):
            return {"has no backend": True, "warnings": sorted(warnings)}  # there are neither nodes nor endpoints
        return {"code": code, "body": content, "warnings": sorted(warnings)}

    async def _call(
        self,
        method: str,
        url: str,
        body: Any = None,
        content_type: str = _JSON,
        headers: list[tuple[str, str]] = [],  # noqa: B006
    ) -> tuple[int, Object, list[str]]:
        """Returns the status code, the body and the warnings."""
        data = "" if body is None else json.dumps(body)
        for placeholder, value in self._values.items():
            url, data = url.replace(placeholder, value), data.replace(placeholder, value)
        path, _, query = url.partition("?")
        headers = [("Content-Type", content_type), ("User-Agent", "player"), *headers]
        response = await self._transport.request(
            method, path, query=parse_qsl(query), headers=headers, body=data.encode()
        )
        warnings = re.findall(r'299 - "((?:[^"\\]|\\.)*)"', response.headers.get("Warning", ""))
        is_json = response.body.startswith(b"{")
        return response.status, json.loads(response.body) if is_json else {"text": response.body.decode()}, warnings


async def _until(check: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(WAIT_S):
        while not await check():  # noqa: ASYNC110 - kube-apiserver has no event for this
            await asyncio.sleep(_POLL_S)


def _served_at(webhook: Object, path: str) -> Object:
    return {**webhook, "clientConfig": {"url": f"{WEBHOOK_URL}/{path}", "caBundle": CA_BUNDLE}}


def _in_stable_order(reviews: list[Object]) -> list[Object]:
    """Sorts the reviews of validating webhooks, which are called in parallel, by webhook."""
    ordered = []
    for is_parallel, run in groupby(reviews, lambda review: review["webhook"].startswith("validating")):
        ordered += sorted(run, key=lambda review: review["webhook"] if is_parallel else "")
    return ordered


def _sort_managers(obj: Object) -> Object:
    """Sorts managedFields by manager. The servers sort them by their time, in seconds."""
    if isinstance(obj.get("managedFields"), list):
        identity = ("manager", "operation", "subresource", "apiVersion")
        obj["managedFields"].sort(key=lambda entry: [entry.get(field, "") for field in identity])
    return obj
