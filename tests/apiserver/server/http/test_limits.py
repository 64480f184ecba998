"""The limits for concurrent requests, and the metrics of requests."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest
from prometheus_client.parser import text_string_to_metric_families

from apiserver.config import ApiServerConfig
from apiserver.server.auth import LOOPBACK_USER, MASTERS, UNSECURED_USER, User
from apiserver.server.http import InFlightLimiter, Request
from apiserver.server.http.filters.in_flight import FLOW_SEATS, LEVEL_SEATS
from tests.apiserver.http2_clients import each_protocol
from tests.apiserver.server.http.conftest import CONFIGMAPS, serve
from tests.apiserver.server.storage.conftest import FaultyKv

protocol = each_protocol()


def request(
    method: str = "GET", path: str = CONFIGMAPS, query: dict[str, str] | None = None, user: User | None = None
) -> Request:
    return Request(method, path, query or {}, {}, b"", user or User("alice"))


def test_reads_and_writes_have_separate_limits():
    limits = InFlightLimiter(2, 1)
    assert [limits.try_acquire_seat(request()) for _ in range(3)] == ["readOnly", "readOnly", None]
    assert [limits.try_acquire_seat(request("POST")), limits.try_acquire_seat(request("PATCH"))] == ["mutating", None]
    limits.release("readOnly")
    assert limits.try_acquire_seat(request("HEAD")) == "readOnly"
    assert limits.dropped == {"readOnly": 1, "mutating": 1}


@pytest.mark.parametrize(
    ("path", "query"),
    [(CONFIGMAPS, {"watch": "1"}), ("/api/v1/watch/pods", {}), ("/api/v1/namespaces/a/pods/b/log", {})],
)
def test_long_running_requests_are_not_limited(path: str, query: dict[str, str]):
    limits = InFlightLimiter(0, 0)
    assert limits.try_acquire_seat(request(path=path, query=query)) == ""
    assert limits.try_acquire_seat(request(query={"watch": "false"})) is None


def test_commands_and_proxied_requests_do_not_prevent_writes():
    limits = InFlightLimiter(0, 0)
    for subresource in ("exec", "attach", "portforward", "proxy/upload"):
        assert limits.try_acquire_seat(request("POST", f"/api/v1/namespaces/a/pods/b/{subresource}")) == ""
    assert limits.try_acquire_seat(request("POST", "/api/v1/namespaces/a/pods/b/eviction")) is None


@pytest.mark.parametrize(
    ("path", "query"),
    [
        ("/api/v1/namespaces/default/configmaps/catalog", {}),
        ("/api/v1/namespaces/watch/pods", {}),
        ("/apis/apps/v1/namespaces/x/deployments/reverse-proxy", {}),
        ("/api/v1/namespaces/log", {}),
        (f"{CONFIGMAPS}/a", {"watch": "1"}),
        ("/version", {"watch": "1"}),
    ],
)
def test_names_like_watch_or_log_do_not_make_a_request_long_running(path: str, query: dict[str, str]):
    assert InFlightLimiter(0, 0).try_acquire_seat(request(path=path, query=query)) is None


def test_administrators_are_not_limited():
    limits = InFlightLimiter(0, 0)
    assert limits.try_acquire_seat(request("POST", user=LOOPBACK_USER)) == ""
    admin = request("POST", user=User("admin", groups=(MASTERS,)))
    admin.auth = SimpleNamespace(is_open=False)
    assert limits.try_acquire_seat(admin) == ""
    admin.auth = SimpleNamespace(is_open=True)
    assert limits.try_acquire_seat(admin) is None, "not limited, although everybody is an administrator on this server"


NODE_LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n"
OPERATOR_LEASE = "/apis/coordination.k8s.io/v1/namespaces/ops/leases/leader"
NODE = User("system:node:n", groups=("system:nodes",))


def put(path: str, user: User, agent: str = "") -> Request:
    sent = Request("PUT", path, {}, {"user-agent": agent}, b"", user)
    sent.auth = SimpleNamespace(is_open=user is UNSECURED_USER)
    return sent


def flood(limits: InFlightLimiter, sent: Request) -> list:
    """Sends a request until it is rejected. Returns the seats that it has taken."""
    return list(iter(lambda: limits.try_acquire_seat(sent), None))


@pytest.mark.parametrize(
    "vital",
    [
        put(NODE_LEASE, NODE),
        put("/api/v1/nodes/n/status", NODE),
        put(OPERATOR_LEASE, User("system:serviceaccount:ops:operator")),
        put(f"{CONFIGMAPS}/a", User("system:kube-scheduler")),
        put(f"{CONFIGMAPS}/a", User("system:serviceaccount:kube-system:job-controller")),
        put(f"{CONFIGMAPS}/a", UNSECURED_USER, "kube-controller-manager/kvcluster/job"),
        request(path="/readyz"),
    ],
)
def test_a_flood_leaves_seats_for_leases_components_and_probes(vital: Request):
    limits = InFlightLimiter(0, 1)
    for number in range(LEVEL_SEATS):  # the accounts of one namespace are one client
        for path in (f"{CONFIGMAPS}/a", NODE_LEASE, OPERATOR_LEASE):
            flood(limits, put(path, User(f"system:serviceaccount:noisy:a{number}"), "kubelet/v1"))
    assert limits.try_acquire_seat(vital)


def test_a_user_agent_gets_no_reserved_seat_where_clients_are_authenticated():
    limits = InFlightLimiter(0, 0)
    for name in ("mallory", "system:anonymous", "system:unsecured", "kubelet"):
        assert limits.try_acquire_seat(put("/api/v1/nodes/n/status", User(name), "kubelet/kvcluster")) is None


def test_a_component_cannot_starve_its_own_lease_or_other_components():
    limits = InFlightLimiter(0, 0)
    assert len(flood(limits, put("/api/v1/nodes/n/status", NODE))) == FLOW_SEATS
    assert limits.try_acquire_seat(put(NODE_LEASE, NODE))
    assert limits.try_acquire_seat(put(f"{CONFIGMAPS}/a", User("system:kube-scheduler")))


def test_reserved_seats_are_limited_and_given_back():
    limits = InFlightLimiter(0, 0)
    for _ in range(2):
        seats = [seat for n in range(LEVEL_SEATS) for seat in flood(limits, put(OPERATOR_LEASE, User(f"u{n}")))]
        assert len(seats) == LEVEL_SEATS
        assert limits.try_acquire_seat(put(NODE_LEASE, NODE))
        for seat in seats:
            limits.release(seat)


async def test_nodes_write_their_leases_while_other_writes_get_429():
    async with serve(ApiServerConfig(max_mutating_in_flight=0)) as http:
        assert (await http.call("POST", CONFIGMAPS, {"metadata": {"name": "a"}}))[0] == 429
        for number in range(FLOW_SEATS + 1):
            lease = {"metadata": {"name": f"n{number}"}}
            status, _, _ = await http.call("POST", NODE_LEASE.removesuffix("/n"), lease, User_Agent="kubelet/kvcluster")
            assert status == 201


async def test_requests_above_the_limit_get_429():
    entered, proceed = asyncio.Event(), asyncio.Event()

    async def hold() -> None:
        entered.set()
        await proceed.wait()

    store: list[FaultyKv] = []
    config = ApiServerConfig(max_requests_in_flight=1)
    async with serve(config, connect=lambda kv: store.append(FaultyKv(kv)) or store[0]) as http:
        store[0].before["get"] = hold
        first = asyncio.create_task(http.call("GET", f"{CONFIGMAPS}/a"))
        await entered.wait()
        status, text, headers = await http.call("GET", CONFIGMAPS)
        assert (status, headers["Retry-After"]) == (429, "1")
        assert text == "Too many requests, please try again later.\n"
        watch = await http.watch("resourceVersion=0")
        assert watch.status == 200, "watches must not be limited"
        watch.close()
        proceed.set()
        assert (await first)[0] == 404
        assert (await http.call("GET", CONFIGMAPS))[0] == 200


async def test_metrics_have_the_names_and_labels_of_kube_apiserver(http):
    await http.create("a")
    await http.call("GET", f"{CONFIGMAPS}/nobody")
    watch = await http.watch("resourceVersion=0")
    await watch.next()
    await http.create("b")
    await watch.next()
    _, text, headers = await http.call("GET", "/metrics")
    assert headers["Content-Type"].startswith("text/plain")
    samples = {}
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            labels = {name: sample.labels.get(name) for name in ("verb", "resource", "code", "request_kind", "le")}
            samples[sample.name, *(value for value in labels.values() if value)] = sample.value
    assert samples["apiserver_request_total", "POST", "configmaps", "201"] == 2
    assert samples["apiserver_request_total", "GET", "configmaps", "404"] == 1
    assert samples["apiserver_request_total", "WATCH", "configmaps", "200"] == 1
    assert samples["apiserver_request_duration_seconds_count", "POST", "configmaps"] == 2
    assert samples["apiserver_request_duration_seconds_bucket", "POST", "configmaps", "+Inf"] == 2
    assert samples["apiserver_longrunning_requests", "WATCH", "configmaps"] == 1
    assert samples["apiserver_watch_events_total", "configmaps"] == 1
    assert samples["apiserver_resource_objects", "configmaps"] >= 2
    assert samples["apiserver_current_inflight_requests", "readOnly"] == 1
    assert "process_resident_memory_bytes" in text
    watch.close()
