"""MutatingAdmissionWebhook and ValidatingAdmissionWebhook: webhooks mutate or deny objects before they are stored.

    mutating     called serially, in the order of their configurations' names. If one changes the object, the built-in
                 plugins run again, and so do the earlier webhooks whose reinvocationPolicy is IfNeeded
    validating   called in parallel, after the last change of the object

The failurePolicy of a webhook determines what happens if it cannot be reached, or its response is invalid.

Upstream: apiserver/pkg/admission/plugin/webhook.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from uuid import uuid4

from apiserver.errors import bad_request, internal_error
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import DecodeError, Object, equal_json
from apiserver.server.admission.chain import (
    Attributes,
    Reinvoke,
    reject,
)
from apiserver.server.admission.matching import AdmissionMatcher, Conditions, MatchConditionError, objects_in
from apiserver.server.admission.mutating import Reinvocation, decode_patched, replace, run_reinvocable
from apiserver.server.admission.policies import VersionsOf, build_activation
from apiserver.server.admission.reviews import (
    VERSIONS,
    ReviewResponse,
    WebhookResponseError,
    apply_patch,
    as_review_object,
    build_request,
    build_review,
    denial,
    read_response,
)
from apiserver.server.auth import Decide

Call = Callable[[Object, Object, float], Awaitable[object]]
"""A function from (clientConfig, AdmissionReview, timeout in seconds) to the response body. It raises CallError."""


class CallError(Exception):
    """A webhook could not be called. The message matches that of a Go client."""


class Webhook:
    """One webhook of a configuration. `key` identifies it among all webhooks."""

    def __init__(self, configuration: Object, source: Object, decide: Decide) -> None:
        """Parses `source`, a defaulted item of `webhooks`. `decide` is the authorizer for matchConditions."""
        self.name: str = source["name"]
        self.key = (configuration["metadata"]["name"], self.name)
        self.is_reinvocable = source.get("reinvocationPolicy") == "IfNeeded"
        self.matcher = AdmissionMatcher(source)
        self._decide = decide
        self._conditions = Conditions(source["matchConditions"]) if source.get("matchConditions") else None
        self._client: Object = source["clientConfig"]
        self._timeout_s = float(source.get("timeoutSeconds") or 10)
        self._may_fail = source.get("failurePolicy") == "Ignore"
        self._has_side_effects = source.get("sideEffects") not in ("None", "NoneOnDryRun")
        self._review_version = next(
            review_version for review_version in source["admissionReviewVersions"] if review_version in VERSIONS
        )

    async def invoke(
        self, call: Call, attributes: Attributes, *, may_patch: bool
    ) -> tuple[Resource, ReviewResponse] | None:
        """Calls the webhook. Returns its response, and the version in which the object was sent to it.

        Returns None if the request does not match, or a failure is ignored. Raises the error for the client if the webhook denies
        the request, or a failure is not ignored.
        """
        version = await self.matcher.find_version(attributes)
        if version is None or not await self._matches_conditions(attributes, version):
            return None
        if attributes.options.dry_run and self._has_side_effects:
            raise bad_request(f'admission webhook "{self.name}" does not support dry run')
        uid = str(uuid4())
        obj, old = (
            as_review_object(attributes, converted, version) for converted in await objects_in(version, attributes)
        )
        try:
            review = build_review(build_request(attributes, version, uid), self._review_version, obj, old)
            body = await call(self._client, review, self._timeout_s)
            response = read_response(body, uid, self._review_version, may_patch=may_patch)
        except (CallError, WebhookResponseError) as error:
            if self._may_fail:
                return None
            cause = "failed to call webhook" if isinstance(error, CallError) else error.cause
            raise internal_error(f'failed calling webhook "{self.name}": {cause}: {error}') from None
        self._record_response(attributes, response)
        if not response.allowed:
            raise denial(self.name, response.result)
        return version, response

    async def _matches_conditions(self, attributes: Attributes, version: Resource) -> bool:
        if self._conditions is None:
            return True
        try:
            return await self._conditions.all_match(await build_activation(attributes, version, self._decide))
        except MatchConditionError as error:
            if self._may_fail:
                return False
            raise reject(attributes, str(error)) from None

    def _record_response(self, attributes: Attributes, response: ReviewResponse) -> None:
        for warning in response.warnings:
            attributes.options.warn(warning)
        if attributes.options.annotations is not None:
            attributes.options.annotations.update(
                {f"{self.name}/{key}": value for key, value in response.audit_annotations.items()}
            )


class Webhooks:
    """All mutating webhooks, or all validating ones.

    `versions_of` is `ObjectLister.versions_of`, and `decide` is the server's authorizer.
    """

    def __init__(self, call: Call, versions_of: VersionsOf, decide: Decide) -> None:
        self._call = call
        self._decide = decide
        self._versions_of = versions_of
        self._webhooks: tuple[Webhook, ...] = ()

    def configure(self, configurations: Iterable[Object]) -> None:
        """Replaces all webhooks. Call `Chain.clear` afterwards."""
        ordered = sorted(configurations, key=lambda configuration: str(configuration["metadata"]["name"]))
        self._webhooks = tuple(
            Webhook(configuration, source, self._decide)
            for configuration in ordered
            for source in configuration.get("webhooks") or ()
        )

    def may_apply(self, operation: str, resource: Resource, subresource: str) -> bool:
        versions = self._versions_of(resource)
        return any(webhook.matcher.may_match(operation, versions, subresource) for webhook in self._webhooks)

    # ---- validating ----

    async def validate(self, attributes: Attributes) -> None:
        calls = [webhook.invoke(self._call, attributes, may_patch=False) for webhook in self._webhooks]
        for outcome in await asyncio.gather(*calls, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome

    # ---- mutating ----

    async def mutate(self, attributes: Attributes) -> Reinvoke:
        return await run_reinvocable(self._mutate, attributes)

    async def _mutate(
        self, attributes: Attributes, is_wanted: Callable[[object], bool], reinvocation: Reinvocation
    ) -> None:
        for webhook in self._webhooks:
            result = await webhook.invoke(self._call, attributes, may_patch=True) if is_wanted(webhook.key) else None
            if result is not None:
                is_changed = await _patch(webhook.name, attributes, *result)
                reinvocation.record_invocation(webhook.key, webhook.is_reinvocable, is_changed)


async def _patch(webhook: str, attributes: Attributes, version: Resource, response: ReviewResponse) -> bool:
    """Applies the patch in a webhook's response. Returns whether it has changed the object."""
    if not response.patch:
        return False
    current = as_review_object(attributes, (await objects_in(version, attributes))[0], version)
    patched = apply_patch(webhook, current, response.patch)
    if equal_json(patched, current):
        return False
    try:
        decode_patched(attributes, version, patched)
    except DecodeError as error:
        raise internal_error(str(error)) from None
    await replace(attributes, version, patched)
    return True
