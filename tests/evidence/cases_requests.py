"""The cases for the faults of requests, watches and connections of the fixture `kube`, each below its record."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import Any

import pytest

from apiserver import Fault, LocalCluster, StatusError
from tests.evidence.cases import rejected, with_effect, without_effect
from tests.evidence.method_records import ALL_REQUESTS, STREAMS, WATCHES, ActsOn, MethodRecord, Records, no_fault
from tests.helpers.builders import config_map
from tests.helpers.waiting import WAIT_S

RECORDS: Records = {}

ANYBODY: dict[str, Any] = {"user_agent": "*", "optional": True}
OPERATOR: dict[str, Any] = {"user_agent": "operator", "optional": True}
SECRETS = "/api/v1/namespaces/default/secrets"
BARE: dict[str, Any] = {"nodes": 0, "controllers": None, "scheduler": None}
BROKEN = (HTTPException, ConnectionError)
WIDGET_CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "widgets.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Widget", "plural": "widgets", "shortNames": ["wdg"]},
        "versions": [
            {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        ],
    },
}


def secret(name: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}


@contextmanager
def open_response(kube: LocalCluster, method: str, path: str, body: object = None) -> Iterator[HTTPResponse]:
    with closing(HTTPConnection(kube.url.removeprefix("http://"), timeout=WAIT_S)) as connection:
        connection.request(
            method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"}
        )
        yield connection.getresponse()


def send(kube: LocalCluster, method: str = "GET", path: str = SECRETS, body: object = None) -> tuple[int, Any]:
    with open_response(kube, method, path, body) as response:
        return response.status, json.loads(response.read())


def watch(kube: LocalCluster) -> Any:
    return open_response(kube, "GET", f"{SECRETS}?watch=true")


def send_and_lose(kube: LocalCluster, method: str, path: str, body: object = None) -> None:
    with pytest.raises(BROKEN):
        send(kube, method, path, body)


def add_secret(kube: LocalCluster, name: str) -> str:
    """Returns the resourceVersion of the new Secret."""
    (created,) = kube.create(secret(name))
    return str(created["metadata"]["resourceVersion"])


def wait_for_hit(kube: LocalCluster) -> None:
    fault = kube.fail(resource="limitranges", user_agent="test", times=1)
    with suppress(StatusError):
        kube.list("limitranges")
    fault.wait(timeout_s=0.1)


def lag_behind_a_write(kube: LocalCluster) -> None:
    (written,) = kube.apply(config_map("lag"))
    kube.lag(written["metadata"]["resourceVersion"], **OPERATOR)


RECORDS[LocalCluster.end_faults] = no_fault()
RECORDS[Fault.wait] = no_fault(use=wait_for_hit)
RECORDS[Fault.hits] = no_fault()
# A `Rule` has the same two members, so these are its records too.
RECORDS[Fault.end] = no_fault()
RECORDS[Fault.is_over] = no_fault()


# -- the selection of requests, which all these faults share --------------------------------------------------------------


RECORDS[LocalCluster.fail] = MethodRecord(
    acts_on=ActsOn(before=ALL_REQUESTS), use=lambda kube: kube.fail(resource="secrets", **ANYBODY)
)


@with_effect(LocalCluster.fail, **BARE)
def a_request_fails(kube: LocalCluster) -> None:
    kube.fail(503, verb="list", resource="secrets")
    assert send(kube)[0] == 503


@without_effect(LocalCluster.fail, "you asked for create; the client sent list", **BARE)
def the_client_sends_another_verb(kube: LocalCluster) -> None:
    kube.fail(503, verb="create")
    send(kube)


@with_effect(LocalCluster.fail, **BARE)
def chance_spares_the_request(kube: LocalCluster) -> None:
    kube.fail(503, resource="secrets", probability=1e-9)
    assert send(kube)[0] == 200


@without_effect(LocalCluster.fail, "matched no request", **BARE)
def chance_has_no_request(kube: LocalCluster) -> None:
    kube.fail(503, resource="pods", probability=0.5)
    send(kube)


@with_effect(LocalCluster.fail, **BARE)
def the_crd_comes_later(kube: LocalCluster) -> None:
    for name in ("widgets.example.com", "widgets", "wdg", "Widget"):
        kube.fail(503, verb="list", resource=name, times=1)
    kube.fail(503, resource="widgets/status", optional=True)
    kube.apply(WIDGET_CRD)
    kube.advance(minutes=1)  # with delays, the watch cache of a new resource is not ready at first
    statuses = [send(kube, path="/apis/example.com/v1/widgets")[0] for _ in range(5)]
    assert statuses == [503, 503, 503, 503, 200]


@without_effect(LocalCluster.fail, "even if it is optional: .* Did you mean widgets.example.com", **BARE)
def the_crd_has_another_name(kube: LocalCluster) -> None:
    kube.fail(503, resource="widgits.example.com", optional=True)
    kube.apply(WIDGET_CRD)


@without_effect(LocalCluster.fail, "widgets have no subresource 'stats'", **BARE)
def the_later_crd_lacks_the_subresource(kube: LocalCluster) -> None:
    kube.fail(503, resource="widgets/stats", optional=True)
    kube.apply(WIDGET_CRD)


@without_effect(LocalCluster.fail, "no resource 'tfjobs' is served", **BARE)
def custom_resources_may_resemble_built_in_ones(kube: LocalCluster) -> None:
    for name in ("clusters", "machinedeployments", "nodeclasses", "tfjobs"):
        kube.fail(503, resource=name)


@rejected(LocalCluster.fail, "Did you mean pods", **BARE)
def the_resource_is_misspelled(kube: LocalCluster) -> None:
    kube.fail(503, resource="pdos", optional=True)


@rejected(LocalCluster.fail, "no resource 'jobs.apps' is served", **BARE)
def the_group_is_wrong(kube: LocalCluster) -> None:
    kube.fail(503, resource="jobs.apps")


@rejected(LocalCluster.fail, "pods have no subresource 'logs'; there are: attach, ", **BARE)
def the_subresource_is_misspelled(kube: LocalCluster) -> None:
    kube.fail(503, resource="pods/logs")


@rejected(LocalCluster.fail, "nodes are cluster-scoped", **BARE)
def the_resource_has_no_namespace(kube: LocalCluster) -> None:
    kube.fail(503, resource="nodes", namespace="default")


# -- slow requests --------------------------------------------------------------------------------------------------------


RECORDS[LocalCluster.delay] = MethodRecord({"seconds": 60}, acts_on=ActsOn(before=ALL_REQUESTS))


@with_effect(LocalCluster.delay, **BARE)
def the_client_waits_in_real_time(kube: LocalCluster) -> None:
    with kube.delay(0.01) as fault:
        send(kube)
    assert fault.hits == 1


@with_effect(LocalCluster.delay, time="manual", **BARE)
def the_client_waits_until_the_advance(kube: LocalCluster) -> None:
    with ThreadPoolExecutor(1) as pool, kube.delay(30) as fault:
        response = pool.submit(send, kube)
        fault.wait(timeout_s=WAIT_S)
        kube.advance(30)
        assert response.result(WAIT_S)[0] == 200


@with_effect(LocalCluster.delay, time="auto")
def a_component_waits_in_the_time_of_the_clock(kube: LocalCluster) -> None:
    started_s = kube.now_s()
    with kube.delay(30, resource="pods/binding", user_agent="kube-scheduler"):
        spec = {"containers": [{"name": "main", "image": "nginx"}]}
        kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec})
        kube.wait("pod/web", "PodScheduled")
    assert kube.now_s() >= started_s + 30


@without_effect(LocalCluster.delay, 'the clock skipped the delay.* time="manual" and `advance`', time="auto", **BARE)
def the_clock_skips_a_long_delay(kube: LocalCluster) -> None:
    fault = kube.delay(3000, probability=1.0)
    send(kube)
    assert fault.hits == 0


@with_effect(LocalCluster.delay, time="manual", **BARE)
def a_short_delay_is_a_deadline_too(kube: LocalCluster) -> None:
    with ThreadPoolExecutor(1) as pool, kube.delay(0.5, times=1) as fault:
        response = pool.submit(send, kube)
        fault.wait(timeout_s=WAIT_S)
        kube.settle()
        assert not response.done()
        kube.advance(seconds=0.5)
        response.result(WAIT_S)


RECORDS[LocalCluster.hang] = MethodRecord(acts_on=ActsOn(before=ALL_REQUESTS))


@with_effect(LocalCluster.hang, time="auto", **BARE)
def a_request_hangs(kube: LocalCluster) -> None:
    with ThreadPoolExecutor(1) as pool, kube.hang() as fault:
        response = pool.submit(send, kube)
        fault.wait(timeout_s=WAIT_S)
        assert not response.done()


@without_effect(LocalCluster.hang, "No client sent a request", **BARE)
def no_request_hangs(kube: LocalCluster) -> None:
    kube.hang()


# -- lost responses -------------------------------------------------------------------------------------------------------


RECORDS[LocalCluster.cut] = MethodRecord(acts_on=ActsOn(before=ALL_REQUESTS))


@with_effect(LocalCluster.cut, **BARE)
def the_response_of_a_write_is_cut(kube: LocalCluster) -> None:
    kube.cut(verb="create")
    send_and_lose(kube, "POST", SECRETS, secret("login"))
    assert kube.get("secret/login")


@without_effect(LocalCluster.cut, "rejected with status 422", **BARE)
def the_cut_write_is_invalid(kube: LocalCluster) -> None:
    kube.cut(verb="create")
    send_and_lose(kube, "POST", SECRETS, secret("Not A Name"))


RECORDS[LocalCluster.lose_response] = MethodRecord(acts_on=ActsOn(before=ALL_REQUESTS))


@with_effect(LocalCluster.lose_response, **BARE)
def one_of_two_writes_is_applied(kube: LocalCluster) -> None:
    fault = kube.lose_response(verb="create")
    send_and_lose(kube, "POST", SECRETS, secret("login"))
    send_and_lose(kube, "POST", SECRETS, secret("login"))
    assert fault.hits == 1


@with_effect(LocalCluster.lose_response, **BARE)
def the_response_of_a_read_is_lost(kube: LocalCluster) -> None:
    kube.lose_response(verb="get")
    send_and_lose(kube, "GET", f"{SECRETS}/absent")


@with_effect(LocalCluster.lose_response, **BARE)
def the_fault_ends_while_its_write_is_under_way(kube: LocalCluster) -> None:
    fault = kube.lose_response(verb="create")
    with ThreadPoolExecutor(1) as pool, kube.hang(verb="create"):
        lost = pool.submit(send_and_lose, kube, "POST", SECRETS, secret("login"))
        fault.wait(timeout_s=WAIT_S)
        fault.end()
    lost.result()
    assert kube.get("secret/login")


@without_effect(LocalCluster.lose_response, "rejected with status 409", **BARE)
def the_write_has_a_conflict(kube: LocalCluster) -> None:
    add_secret(kube, "login")
    kube.lose_response(verb="create", times=1)
    send_and_lose(kube, "POST", SECRETS, secret("login"))


@without_effect(LocalCluster.lose_response, "it was a dry run", **BARE)
def the_writes_are_dry_runs(kube: LocalCluster) -> None:
    add_secret(kube, "login")
    kube.lose_response()
    send_and_lose(kube, "POST", f"{SECRETS}?dryRun=All", secret("other"))
    send_and_lose(kube, "DELETE", f"{SECRETS}/login", {"dryRun": ["All"]})


@without_effect(LocalCluster.lose_response, "rejected with status 503", **BARE)
def a_newer_fault_rejects_the_write(kube: LocalCluster) -> None:
    kube.lose_response(verb="create")
    kube.fail(503, verb="create")
    send_and_lose(kube, "POST", SECRETS, secret("login"))


def crash_after_a_create(kube: LocalCluster) -> None:
    with ThreadPoolExecutor(1) as pool, kube.fence(user="*", verb="create") as fault:
        pool.submit(send_and_lose, kube, "POST", SECRETS, secret("login"))
        fault.wait(timeout_s=WAIT_S)


RECORDS[LocalCluster.fence] = MethodRecord(
    {"user": "alice"}, acts_on=ActsOn(before=ALL_REQUESTS), use=lambda kube: kube.fence(user="alice", optional=True)
)


@with_effect(LocalCluster.fence, **BARE)
def a_client_crashes_after_its_write(kube: LocalCluster) -> None:
    crash_after_a_create(kube)
    assert kube.get("secret/login")


@without_effect(LocalCluster.fence, "rejected with status 409", **BARE)
def the_last_write_is_rejected(kube: LocalCluster) -> None:
    add_secret(kube, "login")
    crash_after_a_create(kube)


# -- connections ----------------------------------------------------------------------------------------------------------


RECORDS[LocalCluster.outage] = MethodRecord(
    always_acts="it takes the server down at once, and the kernel does not report the connections that it refuses",
    turn=2,
)


@with_effect(LocalCluster.outage, **BARE)
def the_server_is_down(kube: LocalCluster) -> None:
    with kube.outage():
        send_and_lose(kube, "GET", SECRETS)


# It needs HTTP/2, which none of the kinds of request uses.
RECORDS[LocalCluster.goaway] = MethodRecord(acts_on=ActsOn(), use=lambda kube: kube.goaway(**ANYBODY))


@with_effect(LocalCluster.goaway, tls=True, **BARE)
def the_client_speaks_http2(kube: LocalCluster) -> None:
    with kube.goaway(resource="secrets") as fault:
        command = ["kubectl", "--kubeconfig", str(kube.kubeconfig_path), "get", "--raw", SECRETS]
        subprocess.run(command, check=True, capture_output=True, timeout=WAIT_S)
    assert fault.hits == 1


@without_effect(LocalCluster.goaway, "did not arrive over HTTP/2", **BARE)
def the_client_speaks_http1(kube: LocalCluster) -> None:
    kube.goaway()
    send(kube)


RECORDS[LocalCluster.silence_connections] = MethodRecord(
    acts_on=ActsOn(during=STREAMS), use=lambda kube: kube.silence_connections(**ANYBODY)
)


@with_effect(LocalCluster.silence_connections, **BARE)
def a_watch_goes_silent(kube: LocalCluster) -> None:
    with watch(kube), kube.silence_connections(resource="secrets") as fault:
        assert fault.hits == 1


@without_effect(LocalCluster.silence_connections, "matched no open watch", **BARE)
def no_watch_goes_silent(kube: LocalCluster) -> None:
    with watch(kube):
        kube.silence_connections(resource="pods")


# -- watches --------------------------------------------------------------------------------------------------------------


RECORDS[LocalCluster.drop_watches] = MethodRecord(
    acts_on=ActsOn(during=STREAMS), use=lambda kube: kube.drop_watches(**ANYBODY)
)


@with_effect(LocalCluster.drop_watches, **BARE)
def a_watch_breaks(kube: LocalCluster) -> None:
    with watch(kube) as events:
        kube.drop_watches()
        with pytest.raises(BROKEN):
            events.read()


@without_effect(LocalCluster.drop_watches, "matched no open watch", **BARE)
def no_watch_breaks(kube: LocalCluster) -> None:
    kube.drop_watches()


RECORDS[LocalCluster.end_watches] = MethodRecord(
    acts_on=ActsOn(during=STREAMS), use=lambda kube: kube.end_watches(**ANYBODY)
)


@with_effect(LocalCluster.end_watches, **BARE)
def a_watch_ends(kube: LocalCluster) -> None:
    with watch(kube) as events:
        kube.end_watches()
        assert events.read() == b""


@without_effect(LocalCluster.end_watches, "matched no open stream", **BARE)
def no_log_ends(kube: LocalCluster) -> None:
    with watch(kube):
        kube.end_watches(resource="pods/log")


RECORDS[LocalCluster.expire_watches] = MethodRecord(acts_on=ActsOn(during=WATCHES))


@with_effect(LocalCluster.expire_watches, **BARE)
def a_watch_expires(kube: LocalCluster) -> None:
    with watch(kube) as events:
        kube.expire_watches()
        assert json.loads(events.readline())["object"]["code"] == 410


@without_effect(LocalCluster.expire_watches, "matched no watch that it could expire", **BARE)
def only_a_new_watch_follows(kube: LocalCluster) -> None:
    with kube.expire_watches(), watch(kube):
        pass


RECORDS[LocalCluster.delay_watches] = MethodRecord({"seconds": 60}, acts_on=ActsOn(before=STREAMS, during=STREAMS))


@with_effect(LocalCluster.delay_watches, time="manual", **BARE)
def an_event_waits_until_the_advance(kube: LocalCluster) -> None:
    with watch(kube) as events, kube.delay_watches(30) as fault:
        add_secret(kube, "login")
        fault.wait(timeout_s=WAIT_S)
        kube.advance(30)
        assert json.loads(events.readline())["type"] == "ADDED"


@without_effect(LocalCluster.delay_watches, "the clock skipped the delay", time="auto", **BARE)
def the_clock_skips_the_delay_of_an_event(kube: LocalCluster) -> None:
    with watch(kube) as events, kube.delay_watches(300):
        add_secret(kube, "login")
        kube.settle()
        events.readline()


RECORDS[LocalCluster.hold_events] = MethodRecord(
    acts_on=ActsOn(before=STREAMS, during=STREAMS),
    use=lambda kube: kube.hold_events(user_agent="kube-scheduler", optional=True),
)


@with_effect(LocalCluster.hold_events, **BARE)
def an_event_is_held(kube: LocalCluster) -> None:
    with watch(kube), kube.hold_events() as fault:
        add_secret(kube, "login")
        fault.wait(timeout_s=WAIT_S)


@without_effect(LocalCluster.hold_events, "held back no event", **BARE)
def nothing_changes(kube: LocalCluster) -> None:
    with watch(kube):
        kube.hold_events()


@without_effect(LocalCluster.hold_events, "even if it is optional", **BARE)
def the_trigger_has_no_crd(kube: LocalCluster) -> None:
    kube.hold_events(after={"resource": "widgets.example.com"}, optional=True)


RECORDS[LocalCluster.lag] = MethodRecord(
    {"resource_version": 1}, acts_on=ActsOn(before=WATCHES | {"list"}, during=WATCHES), use=lag_behind_a_write
)


@with_effect(LocalCluster.lag, **BARE)
def a_list_is_stale(kube: LocalCluster) -> None:
    version = add_secret(kube, "old")
    add_secret(kube, "new")
    with kube.lag(version):
        assert len(send(kube, path=f"{SECRETS}?resourceVersion=0")[1]["items"]) == 1


@without_effect(LocalCluster.lag, "got the same objects as without the lag", **BARE)
def only_other_objects_have_changed(kube: LocalCluster) -> None:
    version = add_secret(kube, "old")
    add_secret(kube, "new")
    with kube.lag(version):
        send(kube, path=f"{SECRETS}/old?resourceVersion=0")
        send(kube, path=f"{SECRETS}?resourceVersion=0&fieldSelector=metadata.name%3Dold")
        with open_response(kube, "GET", "/api/v1/namespaces?watch=true&resourceVersion=0") as events:
            events.readline()
