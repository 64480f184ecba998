"""What time does to a client: its watches get bookmarks and end, and its continue tokens expire."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any
from urllib.request import urlopen

import pytest
from kubernetes import client, config
from kubernetes.client import ApiException

from apiserver import LocalCluster
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers.repetitions import integration_after, integration_after_rows
from tests.helpers.waiting import WAIT_S

HOUR_S = 3600


@contextmanager
def connect(kube: LocalCluster) -> Iterator[client.CoreV1Api]:
    with config.new_client_from_config(str(kube.kubeconfig_path)) as connection:
        yield client.CoreV1Api(connection)


@pytest.fixture
def clock(request: pytest.FixtureRequest) -> VirtualClock:
    return VirtualClock(getattr(request, "param", "manual"))


@pytest.fixture
def kube(clock: VirtualClock) -> Iterator[LocalCluster]:
    """A cluster with three Secrets, in which nothing changes by itself."""
    with LocalCluster(time=clock, nodes=0, reaction_time_s=0) as cluster:
        create_secrets(cluster, "a", "b", "c")
        yield cluster


@pytest.fixture
def api(kube: LocalCluster) -> Iterator[client.CoreV1Api]:
    with connect(kube) as core:
        yield core


def create_secrets(kube: LocalCluster, *names: str) -> None:
    kube.create([{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}} for name in names])


def watch(list_objects: Any, **options: Any) -> Iterator[dict[str, Any]]:
    """Opens one watch of the changes from now on. The iterator raises an error if the connection breaks."""
    options.setdefault("resource_version", list_objects("default").metadata.resource_version)
    response = list_objects("default", watch=True, _preload_content=False, _request_timeout=WAIT_S, **options)
    return map(json.loads, response)


def read_revision(api: client.CoreV1Api) -> int:
    return int(api.list_namespaced_secret("default").metadata.resource_version)


def read_token(api: client.CoreV1Api) -> str:
    return api.list_namespaced_secret("default", limit=1).metadata._continue


def read_error(request: Any, **options: Any) -> dict[str, Any]:
    with pytest.raises(ApiException) as raised:
        request("default", **options)
    return json.loads(raised.value.body)


# Watches --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("clock", ["manual", "real", "auto"], indirect=True)
@pytest.mark.parametrize(
    ("options", "open_s", "ended_s"),
    integration_after_rows(
        1, [({}, 1500, HOUR_S), ({"timeout_seconds": 900}, 600, 900), ({"timeout_seconds": 200_000}, 199_000, 200_000)]
    ),
)
def test_a_watch_ends_cleanly_at_its_timeout_and_not_before(kube, api, options, open_s, ended_s):
    events = watch(api.list_namespaced_secret, **options)
    kube.advance(open_s)
    create_secrets(kube, "in-time")
    kube.advance(ended_s - open_s)
    create_secrets(kube, "too-late")
    assert [event["object"]["metadata"]["name"] for event in events] == ["in-time"]


def test_a_bookmark_comes_every_minute_and_before_the_timeout(kube, api):
    events = watch(api.list_namespaced_secret, timeout_seconds=300, allow_watch_bookmarks=True)
    for _ in range(30):
        kube.advance(10)
    assert [event["type"] for event in events] == ["BOOKMARK"] * 5


@pytest.mark.parametrize("first_s", integration_after(1, [0, 299]))
def test_a_watch_ends_after_the_advance_with_all_events_and_a_current_bookmark(first_s):
    spec = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox", "command": ["sleep", "900"]}]}
    with LocalCluster(time="manual", nodes=1, reaction_time_s=0) as kube, connect(kube) as api:
        kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "task"}, "spec": spec})
        events = watch(api.list_namespaced_pod, timeout_seconds=300, allow_watch_bookmarks=True)
        kube.advance(first_s)
        kube.advance(minutes=20)
        *_, change, bookmark = events
        assert change["object"]["status"]["phase"] == "Succeeded"
        assert bookmark["object"]["metadata"]["resourceVersion"] == str(read_revision(api))


def test_a_watch_also_ends_in_real_time_while_the_clock_stands_still(api):
    assert list(watch(api.list_namespaced_secret, timeout_seconds=1)) == []


@pytest.mark.parametrize("clock", ["auto"], indirect=True)
def test_an_open_watch_does_not_make_the_clock_run_ahead(kube, api):
    events = watch(api.list_namespaced_secret, timeout_seconds=HOUR_S)
    kube.settle()
    create_secrets(kube, "in-time")
    kube.advance(HOUR_S)
    assert len(list(events)) == 1


@pytest.mark.parametrize("clock", ["auto"], indirect=True)
def test_delayed_bookmarks_do_not_make_the_clock_run_ahead(kube, api, clock):
    """The delay is longer than their interval, so a skip to one bookmark would always pass the next."""
    events = watch(api.list_namespaced_secret, allow_watch_bookmarks=True, timeout_seconds=HOUR_S)
    started_s = clock.now_s()
    with kube.delay_watches(90, resource="secrets", optional=True):  # time="auto" skips the delay
        create_secrets(kube, "late")
        kube.settle()
        assert next(events)["type"] == "ADDED"
        assert clock.now_s() - started_s < HOUR_S / 2


def test_the_watches_of_the_components_and_of_a_wait_stay_open(kube):
    requests = kube.requests
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(kube.wait, "secret/late", lambda secret: True, timeout_s=WAIT_S)
        requests.wait(verb="watch", resource="secrets", user_agent="test")
        kube.advance(hours=2)
        watch_count = len(requests.filter(verb="watch", user_agent="*"))
        kube.advance(hours=2)
        create_secrets(kube, "late")
        waiting.result()
    assert len(requests.filter(verb="watch", user_agent="*")) == watch_count


def test_a_bookmark_is_no_evidence_that_events_were_held(kube, api):
    events = watch(api.list_namespaced_secret, allow_watch_bookmarks=True)
    with kube.hold_events(resource="secrets", optional=True) as fault:
        kube.advance(hours=1)
    assert fault.hits == 0
    assert [event["type"] for event in events] == ["BOOKMARK"]


def test_nor_is_a_bookmark_of_a_version_with_a_conversion_webhook(kube, api):
    kube.apply("""
        apiVersion: apiextensions.k8s.io/v1
        kind: CustomResourceDefinition
        metadata: {name: sites.example.com}
        spec:
          group: example.com
          names: {kind: Site, plural: sites}
          scope: Cluster
          versions:
          - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
          - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
          conversion:
            strategy: Webhook
            webhook: {conversionReviewVersions: [v1], clientConfig: {url: "https://127.0.0.1:1"}}
    """)
    url = f"{kube.url}/apis/example.com/v2/sites?watch=1&allowWatchBookmarks=true&resourceVersion={read_revision(api)}"
    with urlopen(url, timeout=WAIT_S) as events:
        with kube.hold_events(resource="sites", optional=True) as fault:
            kube.advance(hours=1)
        assert [json.loads(line)["type"] for line in events] == ["BOOKMARK"]
    assert fault.hits == 0


class StepCounter:
    """A ClockFollower that counts the steps in which the clock advances."""

    count = 0

    def next_due_s(self) -> None:
        return None

    def catch_up(self) -> None:
        self.count += 1


def test_a_long_advance_takes_few_steps(kube, api, clock):
    events = watch(api.list_namespaced_secret, timeout_seconds=20 * HOUR_S, allow_watch_bookmarks=True)
    steps = StepCounter()
    clock.add_follower(steps)
    kube.advance(days=1)
    assert steps.count < 10
    assert len(list(events)) == 1


def follow_secrets(api: client.CoreV1Api, *, restarts: bool) -> Iterator[str]:
    """Yields the name of each Secret. The faulty client believes that a watch never ends."""
    version = "0"
    while True:
        for event in watch(api.list_namespaced_secret, resource_version=version):
            version = event["object"]["metadata"]["resourceVersion"]
            yield event["object"]["metadata"]["name"]
        if not restarts:
            return


@pytest.mark.parametrize("restarts", [False, True], ids=["faulty", "corrected"])
def test_a_watch_loop_must_start_again(kube, api, restarts):
    names = follow_secrets(api, restarts=restarts)
    assert "c" in names
    kube.advance(hours=1)
    create_secrets(kube, "late")
    assert ("late" in names) is restarts


# Continue tokens ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("start_s", integration_after(1, [0, 1, 299, 301, 100_000]))
def test_a_token_lasts_for_five_to_ten_minutes(kube, api, start_s):
    kube.advance(start_s)
    token = read_token(api)
    kube.advance(299)
    assert len(api.list_namespaced_secret("default", _continue=token).items) == 2
    kube.advance(302)
    status = read_error(api.list_namespaced_secret, _continue=token)
    assert (status["code"], status["reason"]) == (410, "Expired")
    assert len(api.list_namespaced_secret("default", _continue=status["metadata"]["continue"]).items) == 2


@pytest.mark.parametrize("cause", ["time", "a client of the store"])
def test_an_exact_revision_expires_although_the_resource_has_not_changed(kube, api, cause):
    version = str(read_revision(api))
    if cause == "time":
        kube.advance(hours=1)
    else:
        kube.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "other"}})
        asyncio.run(kube.aio.store.compact())
    for request in (api.list_namespaced_secret, api.delete_collection_namespaced_secret):
        assert read_error(request, resource_version=version, resource_version_match="Exact")["code"] == 410
    assert len(api.list_namespaced_secret("default", resource_version=version).items) == 3


def test_tokens_still_expire_after_a_cancelled_advance(kube, api, clock):
    async def cancel_halfway() -> None:
        advancing = asyncio.create_task(clock.advance(days=10))
        clock.routine.call_later(HOUR_S, advancing.cancel)
        await asyncio.wait([advancing])

    asyncio.run_coroutine_threadsafe(cancel_halfway(), clock.loop).result(WAIT_S)
    kube.settle()
    token = read_token(api)
    kube.advance(minutes=11)
    assert read_error(api.list_namespaced_secret, _continue=token)["code"] == 410


def test_the_history_of_a_test_survives_an_advance(kube):
    kube.advance(hours=2)
    assert [change.action for change in kube.history("secret/a")] == ["created"]


def test_an_injected_410_is_that_of_an_expired_token(kube, api):
    token = read_token(api)
    with kube.fail(410, verb="list"):
        injected = read_error(api.list_namespaced_secret, _continue=token)
    kube.advance(hours=1)
    assert injected == read_error(api.list_namespaced_secret, _continue=token)


def test_an_injected_504_can_say_that_the_version_is_too_large(kube, api):
    with kube.fail(504, cause="ResourceVersionTooLarge", verb="list"):
        status = read_error(api.list_namespaced_secret, resource_version="7")
    assert (status["reason"], status["message"]) == ("Timeout", "Timeout: Too large resource version: 7, current: 6")
    assert status["details"]["causes"][0]["reason"] == "ResourceVersionTooLarge"
    with pytest.raises(ValueError, match="only 504 has a cause"):
        kube.fail(500, cause="ResourceVersionTooLarge")


def page_secrets(api: client.CoreV1Api, *, handles_expiry: bool) -> Iterator[str]:
    """Yields the name of each Secret, page by page. The faulty client believes that a token never expires."""
    token = ""
    while token is not None:
        try:
            page = api.list_namespaced_secret("default", limit=1, _continue=token)
        except ApiException as error:
            if not handles_expiry or error.status != 410:
                raise
            token = json.loads(error.body)["metadata"]["continue"]
            continue
        token = page.metadata._continue
        yield page.items[0].metadata.name


def test_a_slow_pager_must_handle_an_expired_token(kube, api):
    """The bug of kubernetes-client/python#953."""
    faulty = page_secrets(api, handles_expiry=False)
    corrected = page_secrets(api, handles_expiry=True)
    assert next(faulty) == next(corrected) == "a"
    kube.advance(minutes=11)
    assert list(corrected) == ["b", "c"]
    with pytest.raises(ApiException, match="410"):
        list(faulty)
