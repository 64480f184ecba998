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
TIMEOUT_S = 120

pytestmark = pytest.mark.kube(nodes=2)


@pytest.fixture(autouse=True)
def application(kube):
    kube.pods("app=db").run(["redis-server"])
    kube.pods("app in (migrate, web, worker)").run([sys.executable, "-m", "orders", "{args}"], cwd=HERE / "src")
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


def test_an_order_is_shipped(kube):
    with kube.port_forward("service/web", 80) as port:
        order(port, "tea")
        wait_for_orders(port, {"tea": "shipped"})
    assert kube.exec("pod/db-0", ["redis-cli", "get", "schema"]).stdout == "1\n"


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
    kube.pods("app=traefik").run(["traefik"])
    kube.apply(HERE / "traefik.yaml")
    kube.wait("deployment/traefik", "Available")
    with kube.port_forward("deployment/traefik", 80) as port:
        wait_for_orders(port, {})
