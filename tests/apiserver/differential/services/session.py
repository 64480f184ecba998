"""Plays a scenario on one server, and reduces the responses to what must be equal on all servers."""

from __future__ import annotations

import json
import re
from http import HTTPStatus
from typing import Any

from apiserver.client import Object, Transport
from tests.apiserver.differential.services.scenarios import STORED, Step

NETWORKS = {"single-stack": ("10.96.0.0/16",), "dual-stack": ("10.96.0.0/16", "fd00:96::/112")}

_SERVICES = "/api/v1/namespaces/default/services"
_MERGE_PATCH = "application/merge-patch+json"
_REQUESTS = {
    "create": ("POST", "", "application/json"),
    "replace": ("PUT", "/s", "application/json"),
    "edit": ("PUT", "/s", "application/json"),
    "merge patch": ("PATCH", "/s", _MERGE_PATCH),
    "strategic patch": ("PATCH", "/s", "application/strategic-merge-patch+json"),
    "apply": ("PATCH", "/s", "application/apply-patch+yaml"),
    "status": ("PATCH", "/s/status", _MERGE_PATCH),
}
_DYNAMIC = re.compile(
    r"10\.96\.[1-9]\d*\.\d+|fd00:96::[0-9a-f]{3,4}|(?<!30000-)\b(?!3000\d|3276[89]|3277\d)3[012]\d{3}\b"
)
"""The addresses and node ports that a server chooses."""


async def play(transport: Transport, steps: list[Step]) -> list[Object]:
    """Returns a summary of the response to each step, and deletes the Service."""
    stored: Object = {}
    summaries = []
    for verb, spec, query in steps:
        method, path, content_type = _REQUESTS[verb]
        response = await transport.request(
            method,
            _SERVICES + path,
            query=list(query.items()),
            headers=[("Content-Type", content_type)],
            body=json.dumps(_body(verb, spec, stored)).encode(),
        )
        body = json.loads(response.body)
        warnings = response.headers.get("Warning", "")
        summaries.append(_mask({"code": response.status, "warnings": warnings, **_summarize(body)}, stored))
        if response.status < HTTPStatus.BAD_REQUEST and "dryRun" not in query:
            stored = body
    await transport.request("DELETE", f"{_SERVICES}/s")
    return summaries


def _body(verb: str, spec: Object, stored: Object) -> Object:
    if verb == "status":
        return {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}}}
    spec = _resolve(spec, stored.get("spec"))
    if verb == "edit" and stored:
        return stored | {"spec": stored["spec"] | spec}
    if verb == "apply":
        spec = {field: value for field, value in spec.items() if value is not None}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"}, "spec": spec}


def _resolve(value: Any, stored: Any) -> Any:
    """Replaces each STORED with the value at the same place in `stored`, and leaves it out if there is none."""
    if isinstance(value, dict):
        stored = stored or {}
        return {key: _resolve(item, stored.get(key)) for key, item in value.items() if item != STORED or key in stored}
    if isinstance(value, list):
        return [_resolve(item, (stored or [])[at] if at < len(stored or []) else None) for at, item in enumerate(value)]
    return stored if value == STORED else value


def _summarize(body: Object) -> Object:
    if body["kind"] == "Service":
        return {"spec": body["spec"], "status": body["status"]}
    causes = (body.get("details") or {}).get("causes") or ()
    return {"errors": sorted({f"{cause.get('field')}: {cause['message']}" for cause in causes}) or [body["message"]]}


def _mask(summary: Object, stored: Object) -> Object:
    """Numbers the values that the server has chosen, beginning with those of the stored Service."""
    known = list(dict.fromkeys(_DYNAMIC.findall(json.dumps(stored.get("spec"), sort_keys=True))))

    def number(match: re.Match[str]) -> str:
        if match[0] not in known:
            known.append(match[0])
        return str(-1 - known.index(match[0]))

    masked: Object = json.loads(_DYNAMIC.sub(number, json.dumps(summary, sort_keys=True)))
    return masked
