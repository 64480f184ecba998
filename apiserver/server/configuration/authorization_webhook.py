"""The authorizer that posts SubjectAccessReviews to a webhook, and caches its decisions.

Upstream: apiserver/plugin/pkg/authorizer/webhook.
"""

from __future__ import annotations

import logging
import math
from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import sha256

from apiserver.errors import StatusError, aggregate
from apiserver.objects.meta import (
    Object,
    Requirement,
    check_deadline,
    encode,
    parse_field_selector,
    parse_label_selector,
)
from apiserver.objects.meta.cel import Budget, CostError
from apiserver.server.admission.matching import MatchConditionError, evaluate_with_budget
from apiserver.server.admission.webhooks import CallError
from apiserver.server.auth import NO_OPINION, AuthorizationRequest, Decision
from apiserver.server.configuration.authorization_config import RESOURCE_FIELDS, WebhookSettings
from apiserver.server.configuration.webhook_calls import TransientCallError, WebhookClient
from apiserver.server.upstreams import Egress
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import Clock

log = logging.getLogger(__name__)

MAX_CACHED_DECISIONS = 8192
"""The size of upstream's cache for one webhook. Beyond it, the least recently used decision is dropped."""
MAX_CACHED_BYTES = 10_000
"""A decision is not cached if its attributes have this size (upstream's maxControlledAttrCacheSize), or its reason."""
MAX_CALLS_PER_USER = 600
"""The most concurrent calls about one user, each of which has a connection. Further requests get status 429.

It is the sum of the default max-in-flight limits, which upstream applies before authorization, and this server after it.
"""
MIN_TTL_S = 1e-4
"""A shorter TTL, such as 1ns, is over before the next request. It must cache nothing even if a virtual clock stands still."""
BACKOFFS_S = (0.5, 0.75, 1.125, 1.6875)
"""The waits between five attempts: upstream's DefaultRetryBackoff, without jitter. They take real time, as the webhook does."""
LOG_INTERVAL_S = 10.0
"""The least real time between two warnings about one webhook. Without it, each request would add a line during an outage."""

_GROUP, _KIND = "authorization.k8s.io", "SubjectAccessReview"


class WebhookAuthorizer:
    """Asks one webhook. Cached decisions expire by `clock`. It must be closed."""

    def __init__(self, settings: WebhookSettings, clock: Clock, egress: Egress) -> None:
        self._settings = settings
        self._clock = clock
        self._client = WebhookClient(egress, kubeconfig=settings.kubeconfig, clock=clock)
        self._cache: OrderedDict[bytes, tuple[Decision, float]] = OrderedDict()  # each with its time of expiry
        self._calls_by_user: Counter[str] = Counter()
        self._warned_s = -math.inf
        self._failures = 0

    async def decide(self, access: AuthorizationRequest) -> Decision:
        """Returns the webhook's decision. After a failure, that is the decision of the failurePolicy, with the error.

        Raises StatusError 429 or 504 for what a client can bring about, so that the next authorizer is not asked.
        """
        settings, spec = self._settings, _build_spec(access)
        try:
            if settings.conditions and not await evaluate_with_budget(partial(self._matches, spec)):
                return NO_OPINION
            key = sha256(encode(spec)).digest()  # groups and selectors can be long
            cached = self._cache.get(key)
            if cached is not None and self._clock.monotonic_s() < cached[1]:
                self._cache.move_to_end(key)
                return cached[0]
            with self._count_call(access.user.name):
                response = await self._post(_build_review(spec, settings.version))
            decision = _read_decision(response, settings.version)
        except (CallError, MatchConditionError) as error:
            check_deadline()  # a client that ends its own request must not get past the webhook that way
            self._log_failure(error)
            return Decision(False, denied=settings.denies_on_failure, error=str(error) or "unknown")
        self._remember(key, access, decision)
        return decision

    def _log_failure(self, error: Exception) -> None:
        self._failures += 1
        now_s = unpatched.monotonic()
        if now_s - self._warned_s < LOG_INTERVAL_S:
            return
        self._warned_s = now_s
        outcome = "the request is denied" if self._settings.denies_on_failure else "the next authorizer decides"
        log.warning("an authorization webhook failed, so %s (failures so far: %d): %s", outcome, self._failures, error)

    @contextmanager
    def _count_call(self, user_name: str) -> Iterator[None]:
        if self._calls_by_user[user_name] >= MAX_CALLS_PER_USER:
            message = "too many requests of this user are waiting for an authorization webhook"
            raise StatusError(429, "TooManyRequests", message, {"retryAfterSeconds": 1})
        self._calls_by_user[user_name] += 1
        try:
            yield
        finally:
            self._calls_by_user[user_name] -= 1
            if not self._calls_by_user[user_name]:
                del self._calls_by_user[user_name]

    def _matches(self, spec: Object, budget: Budget) -> bool:
        """Returns whether all conditions are true. Raises MatchConditionError if one fails and none is false."""
        errors = []
        for condition in self._settings.conditions:
            try:
                if not condition.evaluate({"request": spec}, budget):
                    return False
            except (ValueError, CostError) as error:
                errors.append(f"cel evaluation error: expression '{condition.source}' resulted in error: {error}")
        if errors:
            raise MatchConditionError(aggregate(errors))
        return True

    async def _post(self, review: Object) -> object:
        url = self._settings.kubeconfig.server.partition("?")[0]  # client-go replaces the query
        post = partial(self._client, {"url": url}, review, self._settings.timeout_s)
        for backoff_s in BACKOFFS_S:
            with suppress(TransientCallError):
                return await post()
            await unpatched.sleep(backoff_s)
            check_deadline()
        return await post()

    def _remember(self, key: bytes, access: AuthorizationRequest, decision: Decision) -> None:
        ttl_s = self._settings.authorized_ttl_s if decision.allowed else self._settings.unauthorized_ttl_s
        size = sum(len(getattr(access, field)) for field in (*RESOURCE_FIELDS, "path"))
        self._cache.pop(key, None)
        if ttl_s < MIN_TTL_S or max(size, len(decision.reason)) >= MAX_CACHED_BYTES:
            return
        self._cache[key] = decision, self._clock.monotonic_s() + ttl_s
        if len(self._cache) > MAX_CACHED_DECISIONS:
            self._cache.popitem(last=False)

    async def close(self) -> None:
        await self._client.close()


def _build_spec(access: AuthorizationRequest) -> Object:
    """Returns the spec of a review as matchConditions see it: in v1, and with its empty fields."""
    user = access.user
    extra = {key: list(values) for key, values in sorted(user.extra.items())}
    subject = {"user": user.name, "groups": list(user.groups), "extra": extra, "uid": user.uid}
    if access.path:
        return {"nonResourceAttributes": {"path": access.path, "verb": access.verb}, **subject}
    attributes = {field: getattr(access, field) for field in RESOURCE_FIELDS}
    for field, requirements in (
        ("fieldSelector", _field_requirements(access.field_selector)),
        ("labelSelector", _label_requirements(access.label_selector)),
    ):
        if requirements:
            terms = [
                {"key": key, "operator": operator, "values": list(values)} for key, operator, values in requirements
            ]
            attributes[field] = {"requirements": terms}
    return {"resourceAttributes": attributes, **subject}


def _field_requirements(selector: str | Iterable[Requirement]) -> list[Requirement]:
    """Returns the requirements that a review can express. Leaving one out is safe: the webhook is asked for more."""
    if not isinstance(selector, str):
        return [term for term in selector if term.operator in ("In", "NotIn") and len(term.values) == 1]
    try:
        terms = parse_field_selector(selector).terms
    except StatusError:
        return []
    ordered = sorted(terms, key=lambda term: f"{term.field}{'!=' if term.negated else '='}{term.value}")
    return [Requirement(field, "NotIn" if negated else "In", (value,)) for field, negated, value in ordered]


def _label_requirements(selector: str | Iterable[Requirement]) -> list[Requirement]:
    try:
        terms = parse_label_selector(selector).requirements if isinstance(selector, str) else selector
    except StatusError:
        return []
    return [term for term in terms if term.operator in ("In", "NotIn", "Exists", "DoesNotExist")]


def _build_review(spec: Object, version: str) -> Object:
    sent = _omit_empty(spec)
    if version == "v1beta1" and "groups" in sent:
        sent["group"] = sent.pop("groups")
    return {
        "kind": _KIND,
        "apiVersion": f"{_GROUP}/{version}",
        "metadata": {},
        "spec": sent,
        "status": {"allowed": False},
    }


def _omit_empty(struct: Object) -> Object:
    result: Object = {}
    for field, value in struct.items():
        if field == "requirements":
            result[field] = [_omit_empty(term) for term in value]
        elif isinstance(value, dict) and field != "extra":
            result[field] = _omit_empty(value)
        elif value:
            result[field] = value
    return result


def _read_decision(review: object, version: str) -> Decision:
    """Returns the decision in a webhook's response. Raises CallError."""
    if not isinstance(review, dict):
        raise CallError("couldn't get version/kind; json parse error: the response is not an object")
    _check_types(review, apiVersion=str, kind=str)
    expected = f"{_GROUP}/{version}"
    kind, api_version = review.get("kind") or _KIND, review.get("apiVersion") or expected
    if (kind, api_version) != (_KIND, expected):
        actual = f"{api_version.removeprefix(_GROUP + '/')}.{kind}"
        raise CallError(f"converting ({actual}) to ({version}.{_KIND}): unknown conversion")
    _check_types(review, metadata=dict, spec=dict, status=dict)
    status = review.get("status") or {}
    _check_types(status, allowed=bool, denied=bool, reason=str, evaluationError=str)
    allowed, denied, reason = status.get("allowed") is True, status.get("denied") is True, status.get("reason") or ""
    if allowed and denied:
        return Decision(False, reason, True, "webhook subject access review returned both allow and deny response")
    return Decision(allowed, reason, denied)


def _check_types(struct: Object, **types: type) -> None:
    for field, expected in types.items():
        if struct.get(field) is not None and not isinstance(struct[field], expected):
            raise CallError(f"json: cannot unmarshal the field {field} of a {_KIND}: it has a wrong type")
