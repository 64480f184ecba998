"""Authentication and authorization reviews: a client posts a review, and gets it back with the result in status.

Nothing is stored.

    SelfSubjectReview            who am I?
    TokenReview                  whose token is this?
    SelfSubjectAccessReview      may I do this?
    SubjectAccessReview          may this user do this? (LocalSubjectAccessReview: in this namespace)
    SelfSubjectRulesReview       what may I do?

The messages follow Kubernetes 1.36.

Upstream: pkg/registry/authentication and pkg/registry/authorization.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from apiserver.errors import Cause, bad_request, invalid
from apiserver.features import is_enabled
from apiserver.objects.kinds.authorization import selector_errors, validate_selectors
from apiserver.objects.meta import Object, Requirement, child, format_time, with_zero_values
from apiserver.objects.meta import invalid as invalid_field
from apiserver.server.auth import AuthorizationRequest, User
from apiserver.server.http import (
    Handlers,
    Request,
    RequestTarget,
    Response,
    object_response,
    read_object,
    selected_field_value,
    write_options,
)
from apiserver.server.registry import Registry
from apiserver.server.subresources.shared import admit_creation

_ATTRIBUTES, _PATHS = "resourceAttributes", "nonResourceAttributes"


async def _read(
    registry: Registry, request: Request, target: RequestTarget, check: Callable[[Object], None] = lambda review: None
) -> Object:
    """Returns the review in the body, after admission and `check`, which raises StatusError if it is invalid."""
    options = write_options(request, "CreateOptions")
    review = await read_object(request, target.resource, options.field_validation)

    async def validate(mutated: Object) -> None:
        check(mutated)

    is_admitted = not is_enabled("ExcludeAdmissionWebhookVirtualResources")
    await admit_creation(registry, target, review, options.write._replace(is_admitted=is_admitted), validate)
    return review


def _require(field: str, message: str, review: Object) -> None:
    if not review["spec"].get(field):
        raise bad_request(message)


def _respond(request: Request, target: RequestTarget, obj: Object) -> Response:
    type_meta = {"kind": target.resource.kind, "apiVersion": target.resource.api_version}
    return object_response(request, with_zero_values(type_meta | obj, target.resource.schema), 201)


# Users ----------------------------------------------------------------------------------------------------------------


async def review_self(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Serves a SelfSubjectReview (`kubectl auth whoami`)."""
    await _read(registry, request, target)
    obj: Object = {
        "kind": target.resource.kind,
        "apiVersion": target.resource.api_version,
        "metadata": {"creationTimestamp": format_time(registry.clock.now_s())},
        "status": {"userInfo": request.user.to_info()},
    }
    return _respond(request, target, obj)


async def review_token(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Serves a TokenReview."""
    review = await _read(
        registry, request, target, partial(_require, "token", "token is required for TokenReview in authentication")
    )
    spec = review["spec"]
    result = await request.auth.authenticator.review(spec["token"], spec.get("audiences") or ())
    status: Object = {"user": {}, **(review.get("status") or {})}  # upstream keeps what it does not overwrite
    status.pop("authenticated", None)
    if result.user is not None:
        status.pop("audiences", None)
        status = {"authenticated": True, **status, "user": result.user.to_info()}
        if result.audiences:
            status["audiences"] = list(result.audiences)
    elif result.error:
        status["error"] = result.error
    return _respond(request, target, {**review, "status": status})


# Access ---------------------------------------------------------------------------------------------------------------


def _authorization_request(user: User, spec: Object) -> AuthorizationRequest:
    attributes = spec.get(_ATTRIBUTES)
    if attributes is None:
        path = spec[_PATHS]
        return AuthorizationRequest(user, path.get("verb", ""), path=path.get("path", "") or "/", needs_reason=True)
    fields = ("verb", "group", "resource", "namespace", "name", "subresource", "version")
    verb, group, resource, namespace, name, subresource, version = (attributes.get(field) or "" for field in fields)
    node = _selected_node(attributes.get("fieldSelector") or {})
    return AuthorizationRequest(
        user,
        verb,
        group,
        resource,
        namespace,
        name,
        subresource,
        version or "*",
        "",
        node,
        _read_selector(attributes.get("fieldSelector") or {}),
        _read_selector(attributes.get("labelSelector") or {}),
        needs_reason=True,
    )


def _read_selector(selector: Object) -> str | tuple[Requirement, ...]:
    return selector.get("rawSelector") or tuple(
        Requirement(term.get("key", ""), term.get("operator", ""), tuple(term.get("values") or ()))
        for term in selector.get("requirements") or ()
    )


def _selected_node(selector: Object) -> str:
    if selector.get("rawSelector"):
        return selected_field_value({"fieldSelector": selector["rawSelector"]}, "spec.nodeName")
    for term in selector.get("requirements") or ():
        if term.get("key") == "spec.nodeName" and term.get("operator") == "In" and len(term.get("values") or ()) == 1:
            return str(term["values"][0])
    return ""


def _check_metadata(obj: Object, *, namespaced: bool = False) -> list[Cause]:
    allowed = {"creationTimestamp", *(("namespace",) if namespaced else ())}
    metadata = {field: value for field, value in obj["metadata"].items() if field != "managedFields"}
    if set(metadata) <= allowed:
        return []
    return [invalid_field("metadata", metadata, "must be empty")]


def _check_attributes(spec: Object) -> list[Cause]:
    paths = spec.get(_PATHS)
    if (spec.get(_ATTRIBUTES) is None) != (paths is None):
        return []
    message = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
    if is_enabled("ReviewErrorsAtSpec"):
        return [invalid_field("spec", paths, message)]
    if paths is None:
        return [invalid_field(child("spec", _ATTRIBUTES), None, message)]
    return [invalid_field(child("spec", _PATHS), paths, "cannot be specified in combination with resourceAttributes")]


def _check_subject(spec: Object) -> list[Cause]:
    if spec.get("user") or spec.get("groups"):
        return []
    return [invalid_field("spec.user", "", "at least one of user or group must be specified")]


def _subject(spec: Object) -> User:
    extra = {key: tuple(values or ()) for key, values in (spec.get("extra") or {}).items()}
    return User(spec.get("user") or "", spec.get("uid") or "", tuple(spec.get("groups") or ()), extra)


async def _review(
    registry: Registry,
    request: Request,
    target: RequestTarget,
    check: Callable[[Object], list[Cause]],
    get_user: Callable[[Object], User],
) -> Response:
    def validate(review: Object) -> None:
        causes = [*check(review["spec"]), *validate_selectors(review["spec"])]
        causes += _check_metadata(review, namespaced=target.resource.namespaced)
        if causes:
            raise invalid(target.resource.group, "", "", causes)  # without a kind, as in kube-apiserver

    obj = await _read(registry, request, target, validate)
    spec: Object = obj["spec"]
    decision = await request.auth.authorizer.decide(_authorization_request(get_user(spec), spec))
    status: Object = {"allowed": decision.allowed}
    if decision.denied:
        status["denied"] = True
    if decision.reason:
        status["reason"] = decision.reason
    if error := "; ".join(filter(None, (decision.error, *selector_errors(spec)))):
        status["evaluationError"] = error
    return _respond(request, target, {**obj, "status": status})


async def review_self_access(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Serves a SelfSubjectAccessReview (`kubectl auth can-i`)."""
    return await _review(registry, request, target, _check_attributes, lambda spec: request.user)


async def review_access(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Serves a SubjectAccessReview."""
    return await _review(
        registry, request, target, lambda spec: _check_attributes(spec) + _check_subject(spec), _subject
    )


async def review_local_access(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Serves a LocalSubjectAccessReview, which is limited to one namespace."""

    def check(spec: Object) -> list[Cause]:
        causes = _check_attributes(spec) + _check_subject(spec)
        attributes = spec.get(_ATTRIBUTES)
        if attributes is not None and (attributes.get("namespace") or "") != target.namespace:
            field_path = "spec.resourceAttributes.namespace"
            causes.append(invalid_field(field_path, attributes.get("namespace") or "", "must match metadata.namespace"))
        if spec.get(_PATHS) is not None:
            causes.append(invalid_field(child("spec", _PATHS), spec[_PATHS], "disallowed on this kind of request"))
        return causes

    if not target.namespace:
        raise bad_request("namespace is required on this type: LocalSubjectAccessReview")
    return await _review(registry, request, target, check, _subject)


async def review_rules(registry: Registry, request: Request, target: RequestTarget) -> Response:
    """Serves a SelfSubjectRulesReview (`kubectl auth can-i --list`)."""
    review = await _read(registry, request, target, partial(_require, "namespace", "no namespace on request"))
    resolved = request.auth.authorizer.rules(request.user, review["spec"]["namespace"])
    status: Object = {
        "resourceRules": [
            _pick(rule, ("verbs", "apiGroups", "resources", "resourceNames"))
            for rule in resolved.rules
            if rule.get("resources")
        ],
        "nonResourceRules": [
            _pick(rule, ("verbs", "nonResourceURLs")) for rule in resolved.rules if rule.get("nonResourceURLs")
        ],
        "incomplete": resolved.is_incomplete,
    }
    if resolved.error:
        status["evaluationError"] = resolved.error
    obj = {"kind": target.resource.kind, "apiVersion": target.resource.api_version, "metadata": {}, "spec": {}}
    return _respond(request, target, {**obj, "status": status})


def _pick(rule: dict[str, list[str]], fields: tuple[str, ...]) -> dict[str, Any]:
    return {field: rule[field] for field in fields if rule.get(field)}


HANDLERS: Handlers = {
    "localsubjectaccessreviews": {"create": review_local_access},
    "selfsubjectaccessreviews": {"create": review_self_access},
    "selfsubjectreviews": {"create": review_self},
    "selfsubjectrulesreviews": {"create": review_rules},
    "subjectaccessreviews": {"create": review_access},
    "tokenreviews": {"create": review_token},
}
