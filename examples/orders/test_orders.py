"""The whole application runs from its chart, without images. docs/whole-application.md walks through these tests.

They need Helm and `redis-server`.
"""

import json
import sys
import time
from contextlib import suppress
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

HERE = Path(__file__).parent
ENTRYPOINT = [sys.executable, "-m", "orders"]
TIMEOUT_S = 120
LOAD = """
apiVersion: v1
kind: Pod
metadata: {name: load}
spec:
  containers: [{name: load, image: example.com/orders:1, args: [load]}]
"""

pytestmark = pytest.mark.kube(nodes=2)


@pytest.fixture(autouse=True)
def application(kube):
    kube.pods(image="redis:*").run()
    kube.pods(image="*/orders:*").run(entrypoint=ENTRYPOINT, files={"/app": HERE / "src"}, cwd="/app")
    kube.install(HERE / "chart")
    kube.wait("job/migrate", "Complete")
    kube.wait("deployment/web", "Available")


def order(port, item):
    urlopen(Request(f"http://127.0.0.1:{port}/orders/{item}", method="POST")).close()


def wait_for_orders(port, expected):
    """The programs work in real time, so the test asks until they are done."""
    deadline, orders = time.monotonic() + TIMEOUT_S, None
    while orders != expected and time.monotonic() < deadline:
        time.sleep(0.05)
        with suppress(OSError), urlopen(f"http://127.0.0.1:{port}/orders") as response:
            orders = json.load(response)
    assert orders == expected


def wait_for_responses(kube, pods):
    deadline = time.monotonic() + TIMEOUT_S
    kube.wait("pod/load", "Ready")
    while kube.logs("pod/load").count("web-") < pods:
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_an_order_is_shipped(kube):
    with kube.port_forward("service/web", 80) as port:
        order(port, "tea")
        wait_for_orders(port, {"tea": "shipped"})
    assert kube.exec("pod/db-0", ["redis-cli", "get", "schema"]).stdout == "1\n"


def test_a_rollout_loses_no_request(kube):
    [old] = kube.list("pods", label_selector="app=web")
    kube.apply(LOAD)
    wait_for_responses(kube, pods=1)

    kube.patch("deployment/web", {"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}})
    kube.wait(f"pod/{old['metadata']['name']}", "deleted")
    wait_for_responses(kube, pods=2)
    assert "lost" not in kube.logs("pod/load")


def test_orders_survive_the_node_of_the_database(kube):
    with kube.port_forward("service/web", 80) as port:
        order(port, "tea")
        wait_for_orders(port, {"tea": "shipped"})

        node = kube.node(kube.get("pod/db-0")["spec"]["nodeName"])
        node.fail()
        kube.advance(minutes=1)
        node.remove()  # a StatefulSet replaces its pod only when the node is gone
        kube.advance(minutes=10)

        assert kube.wait("pod/db-0", "Ready")["spec"]["nodeName"] != node.name
        wait_for_orders(port, {"tea": "shipped"})


@pytest.mark.traefik
def test_the_ingress_leads_to_the_web_server(kube):
    kube.pods(image="traefik:*").run(entrypoint=["traefik"])
    kube.apply(HERE / "traefik.yaml")
    kube.wait("deployment/traefik", "Available")
    with kube.port_forward("deployment/traefik", 80) as port:
        wait_for_orders(port, {})
