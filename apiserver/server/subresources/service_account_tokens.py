"""The TokenRequest API (POST serviceaccounts/NAME/token): issues a service account token.

The messages and the order of the checks follow Kubernetes 1.36.

Upstream: pkg/registry/core/serviceaccount/storage/token.go.
"""

from __future__ import annotations

from uuid import uuid4

from apiserver.errors import StatusError, bad_request, conflict, invalid, no_such_resource
from apiserver.features import is_enabled
from apiserver.objects.meta import Object, format_time, split_api_version
from apiserver.objects.meta import invalid as invalid_field
from apiserver.server.admission import set_body_defaults
from apiserver.server.auth import MAX_SECONDS, MIN_SECONDS
from apiserver.server.http import (
    Handlers,
    Request,
    RequestTarget,
    Response,
    object_response,
    read_subresource_body,
    write_options,
)
from apiserver.server.registry import Registry
from apiserver.server.subresources.shared import admit_creation

_GROUP = "authentication.k8s.io"
_BINDABLE = {"Pod": "pods", "Secret": "secrets", "Node": "nodes"}


async def post_token(registry: Registry, request: Request, target: RequestTarget) -> Response:
    accounts = request.auth.accounts
    if not accounts.keys.can_sign:
        raise no_such_resource()
    options = write_options(request, "CreateOptions")
    schema = "authentication.v1.TokenRequest"
    token_request = await read_subresource_body(request, schema, _GROUP, options.field_validation)
    token_request["kind"] = "TokenRequest"
    set_body_defaults(token_request)
    account: Object = {}

    async def complete(mutated: Object) -> None:
        _check_names(mutated, target)
        account.update((await registry.get(target.resource, target.namespace, target.name)).obj)
        uid = _check_uid(mutated, account)
        spec = mutated.setdefault("spec", {})
        spec["audiences"] = spec.get("audiences") or list(accounts.audiences)
        now = format_time(registry.clock.now_s())
        mutated["metadata"] |= {
            "name": target.name,
            "namespace": target.namespace,
            "uid": uid,
            "creationTimestamp": now,
        }
        mutated["status"] = {}
        _check_attestations(spec.get("attestations"))
        _check_expiration(spec["expirationSeconds"])

    await admit_creation(registry, target, token_request, options.write, complete)
    spec = token_request["spec"]  # webhooks may have changed it
    seconds = spec["expirationSeconds"]
    if accounts.max_seconds:
        seconds = min(seconds, accounts.max_seconds)
    audiences = spec["audiences"]
    reference = spec.get("boundObjectRef")
    bound, node = await _find_bound_object(registry, target, reference) if reference is not None else (None, None)
    token, expires_s = accounts.issue(account, audiences, seconds, bound, node, str(uuid4()))
    result = {
        "kind": "TokenRequest",
        "apiVersion": f"{_GROUP}/v1",
        "metadata": token_request["metadata"],
        "spec": {"audiences": audiences, "expirationSeconds": seconds, "boundObjectRef": reference},
        "status": {"token": token, "expirationTimestamp": format_time(expires_s)},
    }
    return object_response(request, result, 201)


def _check_names(token_request: Object, target: RequestTarget) -> None:
    metadata = token_request.get("metadata") or {}
    for field, expected in (("name", target.name), ("namespace", target.namespace)):
        sent = metadata.get(field)
        if sent and sent != expected:
            message = f"must match the service account {field} if specified"
            raise invalid(_GROUP, "TokenRequest", target.name, [invalid_field(f"metadata.{field}", sent, message)])


def _check_uid(token_request: Object, account: Object) -> str:
    """Returns the UID of the request, by default that of the ServiceAccount. Raises Conflict if they differ."""
    name, uid = account["metadata"]["name"], account["metadata"]["uid"]
    sent: str = token_request["metadata"].get("uid") or uid
    if sent != uid and is_enabled("TokenRequestServiceAccountUIDValidation"):
        message = f"the UID in the token request ({sent}) does not match the UID of the service account ({uid})"
        raise conflict(_GROUP, "TokenRequest", name, message)
    return sent


def _check_attestations(attestations: Object | None) -> None:
    """Rejects attestations. They need a token that is bound to a webhook, a feature that is off by default."""
    if attestations:
        message = "attestations may only be specified with a webhook bound object reference"
        raise invalid(_GROUP, "TokenRequest", "", [invalid_field("spec.attestations", attestations, message)])


def _check_expiration(seconds: int) -> None:
    message = ""
    if seconds < MIN_SECONDS:
        message = "may not specify a duration less than 10 minutes"
    elif seconds > MAX_SECONDS:
        message = "may not specify a duration larger than 2^32 seconds"
    if message:
        raise invalid(_GROUP, "TokenRequest", "", [invalid_field("spec.expirationSeconds", seconds, message)])


async def _find_bound_object(
    registry: Registry, target: RequestTarget, reference: Object
) -> tuple[tuple[str, Object] | None, Object | None]:
    """Returns the object that the token is bound to, as (kind, object), and its node if that object is a pod.

    Raises NotFound, BadRequest or Conflict.
    """
    api_version, kind, name = (reference.get(field) or "" for field in ("apiVersion", "kind", "name"))
    group, version = split_api_version(api_version) if api_version else ("", "")
    plural = _BINDABLE.get(kind)
    if plural is None or group:
        raise bad_request(f"cannot bind token to object of type {group}/{version}, Kind={kind}")
    resource = registry.catalog.builtin("", "v1", plural)
    obj = (await registry.get(resource, target.namespace if resource.namespaced else "", name)).obj
    node = None
    if kind == "Pod":
        spec = obj.get("spec") or {}
        if spec.get("serviceAccountName") != target.name:
            raise bad_request(
                f'cannot bind token for serviceaccount "{target.name}" to pod running with different serviceaccount name.'
            )
        if spec.get("nodeName"):
            node = await _find_node(registry, spec["nodeName"])
    uid, expected = obj["metadata"].get("uid", ""), reference.get("uid") or ""
    if expected and expected != uid:
        message = (
            f"the UID in the bound object reference ({expected}) does not match the UID in record. The object might have "
            "been deleted and then recreated"
        )
        raise conflict(group, kind, name, message)
    return (kind.lower(), obj), node


async def _find_node(registry: Registry, name: str) -> Object:
    try:
        return (await registry.get(registry.catalog.builtin("", "v1", "nodes"), "", name)).obj
    except StatusError:
        return {"metadata": {"name": name}}


HANDLERS: Handlers = {"token": {"create": post_token}}
