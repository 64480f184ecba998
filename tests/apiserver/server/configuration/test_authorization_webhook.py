"""What the webhook authorizer asks, decides and caches. A stub replaces its HTTP client, and no time passes by itself."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest import mock

import pytest

from apiserver.errors import StatusError
from apiserver.objects.kinds.admissionregistration.expressions import compile_with_types
from apiserver.objects.meta import DEADLINE, Requirement
from apiserver.objects.meta.cel import parse_type
from apiserver.objects.meta.deadlines import Deadline
from apiserver.server.admission.webhooks import CallError
from apiserver.server.auth import NO_OPINION, AuthorizationRequest, Decision, User
from apiserver.server.configuration import authorization_webhook
from apiserver.server.configuration.authorization_config import WebhookSettings
from apiserver.server.configuration.authorization_webhook import BACKOFFS_S, MAX_CACHED_BYTES, WebhookAuthorizer
from apiserver.server.configuration.webhook_calls import TransientCallError

ADA = User("ada", uid="1", groups=("staff",), extra={"scopes": ("read",), "none": ()})
GET_POD = AuthorizationRequest(ADA, "get", resource="pods", namespace="default", name="web", version="v1")
ALLOW = {"status": {"allowed": True}}
DENY = {"status": {"denied": True}}
AUTHORIZED_TTL_S, UNAUTHORIZED_TTL_S = 300, 30


@pytest.fixture
def post(monkeypatch) -> mock.AsyncMock:
    """Gets each call of the webhook. It allows everything, unless a test sets another response."""
    post = mock.AsyncMock(return_value=ALLOW)
    monkeypatch.setattr(authorization_webhook, "WebhookClient", lambda egress, kubeconfig, clock: post)
    return post


@pytest.fixture
def sleep(monkeypatch, clock) -> mock.AsyncMock:
    """Gets each backoff. The authorizer's real time is that of `clock` too."""
    sleep = mock.AsyncMock()
    monkeypatch.setattr(authorization_webhook, "unpatched", SimpleNamespace(sleep=sleep, monotonic=clock.monotonic_s))
    return sleep


@pytest.fixture
def build(clock, post, sleep):
    """`build(**settings)` returns an authorizer."""

    def build(**changes) -> WebhookAuthorizer:
        kubeconfig = SimpleNamespace(server="https://webhook.test/review?a=b")
        settings = WebhookSettings(kubeconfig, "v1", AUTHORIZED_TTL_S, UNAUTHORIZED_TTL_S)
        return WebhookAuthorizer(settings._replace(**changes), clock, egress=mock.sentinel.egress)

    return build


def last_review(post: mock.AsyncMock) -> dict:
    return post.call_args.args[1]


# ---- the review ----


@pytest.mark.parametrize(("version", "groups_field"), [("v1", "groups"), ("v1beta1", "group")])
async def test_a_review_names_the_user_and_omits_empty_fields(build, post, version, groups_field):
    await build(version=version, timeout_s=3).decide(GET_POD)
    spec = {
        "resourceAttributes": {
            "namespace": "default",
            "verb": "get",
            "version": "v1",
            "resource": "pods",
            "name": "web",
        },
        "user": "ada",
        "uid": "1",
        groups_field: ["staff"],
        "extra": {"none": [], "scopes": ["read"]},
    }
    review = {
        "kind": "SubjectAccessReview",
        "apiVersion": f"authorization.k8s.io/{version}",
        "metadata": {},
        "spec": spec,
        "status": {"allowed": False},
    }
    post.assert_called_once_with({"url": "https://webhook.test/review"}, review, 3)


async def test_a_review_of_a_path_has_no_resource(build, post):
    await build(version="v1beta1").decide(AuthorizationRequest(User("bob"), "get", path="/metrics"))
    assert last_review(post)["spec"] == {"nonResourceAttributes": {"path": "/metrics", "verb": "get"}, "user": "bob"}


@pytest.mark.parametrize(
    ("kind", "selector", "expected"),
    [
        ("field", "b=2,a=1", [("a", "In", ["1"]), ("b", "In", ["2"])]),
        ("field", "a=1,a!=2", [("a", "NotIn", ["2"]), ("a", "In", ["1"])]),
        ("field", "no operator", []),
        ("field", (Requirement("a", "NotIn", ("1",)),), [("a", "NotIn", ["1"])]),
        ("field", (Requirement("a", "In", ("1", "2")), Requirement("b", "In", ()), Requirement("c", "Gt", ("1",))), []),
        ("label", "a in (1,2),b>3,!c", [("a", "In", ["1", "2"]), ("c", "DoesNotExist", None)]),
        ("label", "a in (", []),
        ("label", (Requirement("a", "Exists", ()), Requirement("b", "Lt", ("1",))), [("a", "Exists", None)]),
    ],
)
async def test_a_review_has_the_requirements_that_it_can_express(build, post, kind, selector, expected):
    await build().decide(GET_POD._replace(**{f"{kind}_selector": selector}))
    attributes = last_review(post)["spec"]["resourceAttributes"]
    terms = attributes.get(f"{kind}Selector", {}).get("requirements", [])
    assert [(term["key"], term["operator"], term.get("values")) for term in terms] == expected
    assert (f"{kind}Selector" in attributes) == bool(expected)


# ---- the decision ----


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        ({}, NO_OPINION),
        ({"status": {"allowed": False, "denied": None}}, NO_OPINION),
        ({"status": {"allowed": True, "reason": "staff"}}, Decision(True, "staff")),
        ({"status": {"denied": True, "reason": "guest"}}, Decision(False, "guest", denied=True)),
        ({"kind": "SubjectAccessReview", "apiVersion": "authorization.k8s.io/v1", **ALLOW}, Decision(True)),
    ],
)
async def test_the_status_of_the_response_is_the_decision(build, post, response, expected):
    post.return_value = response
    assert await build().decide(GET_POD) == expected


async def test_a_response_that_allows_and_denies_is_a_denial(build, post):
    post.return_value = {"status": {"allowed": True, "denied": True}}
    decision = await build().decide(GET_POD)
    assert not decision.allowed and decision.denied
    assert "both allow and deny" in decision.error


@pytest.mark.parametrize("denies_on_failure", [False, True])
@pytest.mark.parametrize(
    ("response", "message"),
    [
        ([ALLOW], "not an object"),
        ({"kind": "TokenReview", **ALLOW}, "converting (v1.TokenReview) to (v1.SubjectAccessReview)"),
        ({"apiVersion": "authorization.k8s.io/v0", **ALLOW}, "converting (v0.SubjectAccessReview)"),
        ({"kind": 1, **ALLOW}, "the field kind"),
        ({"spec": [], **ALLOW}, "the field spec"),
        ({"status": {"allowed": "true"}}, "the field allowed"),
        (CallError(), "unknown"),
    ],
)
async def test_the_failure_policy_decides_after_a_failure(build, post, caplog, response, message, denies_on_failure):
    post.side_effect = [response, ALLOW]
    authorizer = build(denies_on_failure=denies_on_failure)
    decision = await authorizer.decide(GET_POD)
    assert (decision.allowed, decision.denied) == (False, denies_on_failure)
    assert message in decision.error
    assert ("the request is denied" if denies_on_failure else "the next authorizer decides") in caplog.text
    assert (await authorizer.decide(GET_POD)).allowed, "a failure is not cached"


async def test_a_warning_counts_the_failures_that_were_not_logged(build, post, clock, caplog):
    post.side_effect = CallError("down")
    authorizer = build()
    clock.advance(100)
    for delay_s in (0, authorization_webhook.LOG_INTERVAL_S - 1, 1):
        clock.advance(delay_s)
        await authorizer.decide(GET_POD)
    first, second = caplog.messages
    assert "(failures so far: 1)" in first and "(failures so far: 3)" in second


@pytest.mark.parametrize(("failures", "is_allowed"), [(4, True), (5, False)])
async def test_a_transient_failure_is_tried_five_times(build, post, sleep, failures, is_allowed):
    post.side_effect = [*[TransientCallError("busy")] * failures, ALLOW]
    assert (await build().decide(GET_POD)).allowed == is_allowed
    assert sleep.call_args_list == [mock.call(backoff_s) for backoff_s in BACKOFFS_S]


@pytest.mark.parametrize("error", [CallError, TransientCallError])
async def test_a_client_cannot_skip_the_webhook_by_ending_its_request(build, post, error):
    post.side_effect = error("cancelled")
    token = DEADLINE.set(Deadline(0))
    try:
        with pytest.raises(StatusError) as raised:
            await build().decide(GET_POD)
    finally:
        DEADLINE.reset(token)
    assert (raised.value.code, post.call_count) == (504, 1)


async def test_each_waiting_call_of_a_user_takes_one_place(build, post, monkeypatch):
    monkeypatch.setattr(authorization_webhook, "MAX_CALLS_PER_USER", 2)
    responses: asyncio.Queue[asyncio.Future] = asyncio.Queue()

    async def hold(*_: object) -> object:
        response = asyncio.Future()
        responses.put_nowait(response)
        return await response

    post.side_effect = hold
    authorizer = build(authorized_ttl_s=0)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(authorizer.decide(GET_POD))
        first_response = await responses.get()
        for _ in range(2):  # the end of the second call frees its own place, but not that of the first
            second = tasks.create_task(authorizer.decide(GET_POD))
            second_response = await responses.get()
            with pytest.raises(StatusError) as raised:
                await authorizer.decide(GET_POD)
            assert raised.value.code == 429
            second_response.set_result(ALLOW)
            await second
        first_response.set_result(ALLOW)


MATCHES, DIFFERS, FAILS = "request.user == 'ada'", "request.user == 'bob'", "request.extra.missing[0] == 'a'"


@pytest.mark.parametrize(
    ("expressions", "outcome"),
    [
        ([MATCHES, MATCHES], "asked"),
        ([MATCHES, DIFFERS], "skipped"),
        ([FAILS, DIFFERS], "skipped"),
        ([FAILS, MATCHES], "failed"),
    ],
)
@pytest.mark.usefixtures("default_version")
async def test_the_webhook_is_asked_only_if_all_conditions_match(build, post, expressions, outcome):
    conditions = [compile_with_types(source, {"request": parse_type("dyn")}, "bool") for source in expressions]
    decision = await build(conditions=conditions, denies_on_failure=True).decide(GET_POD)
    assert decision.allowed == post.called == (outcome == "asked")
    assert decision.denied == ("cel evaluation error" in decision.error) == (outcome == "failed")


# ---- the cache ----


@pytest.mark.parametrize(
    ("response", "ttl_s"), [(ALLOW, AUTHORIZED_TTL_S), (DENY, UNAUTHORIZED_TTL_S), ({}, UNAUTHORIZED_TTL_S)]
)
async def test_a_decision_is_cached_for_its_own_ttl(build, post, clock, response, ttl_s):
    post.return_value = response
    authorizer = build()
    clock.advance(1000)
    decision = await authorizer.decide(GET_POD)
    clock.advance(ttl_s - 1)
    assert await authorizer.decide(GET_POD) == decision
    assert post.call_count == 1
    clock.advance(1)
    await authorizer.decide(GET_POD)
    assert post.call_count == 2


async def test_a_cached_decision_serves_only_the_same_request(build, post):
    users = [ADA._replace(name="bob"), ADA._replace(uid="2"), ADA._replace(groups=()), ADA._replace(extra={})]
    requests = [GET_POD, *(GET_POD._replace(user=user) for user in users)]
    for field in ("verb", "group", "resource", "namespace", "name", "subresource", "version", "path"):
        requests.append(GET_POD._replace(**{field: "other"}))
    requests += [GET_POD._replace(field_selector="a=b"), GET_POD._replace(label_selector="a=b")]
    authorizer = build()
    for request in requests * 2:
        await authorizer.decide(request)
    assert post.call_count == len(requests)


@pytest.mark.parametrize(("ttl_s", "calls"), [(0, 2), (1e-9, 2), (0.001, 1)])
async def test_a_tiny_ttl_caches_nothing_although_the_clock_stands_still(build, post, ttl_s, calls):
    authorizer = build(authorized_ttl_s=ttl_s)
    for _ in range(2):
        await authorizer.decide(GET_POD)
    assert post.call_count == calls


@pytest.mark.parametrize("field", ["name", "path", "reason"])
@pytest.mark.parametrize(
    ("size", "calls"), [(MAX_CACHED_BYTES - 1, 1), (MAX_CACHED_BYTES, 2), (2 * MAX_CACHED_BYTES, 2)]
)
async def test_a_large_decision_is_not_cached(build, post, field, size, calls):
    request = AuthorizationRequest(ADA, "get")
    if field == "reason":
        post.return_value = {"status": {"allowed": True, "reason": "x" * size}}
    else:
        request = request._replace(**{field: "x" * (size - len(request.verb))})
    authorizer = build()
    for _ in range(2):
        await authorizer.decide(request)
    assert post.call_count == calls
