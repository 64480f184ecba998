"""The test of the dashboard in `make test`, without a browser: the page, and the stream of objects that it reads."""

from __future__ import annotations

import json
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S


def test_the_dashboard_serves_its_page_and_the_objects_of_the_cluster(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("webbrowser.open", lambda url: True)
    with LocalCluster(nodes=1) as kube:
        kube.apply(builders.deployment("shop", replicas=1))
        kube.wait("deployment/shop", "Available", timeout_s=WAIT_S)
        url = kube.dashboard()
        with urlopen(url, timeout=WAIT_S) as page:
            assert b"<html" in page.read()
        with urlopen(f"{url}events", timeout=WAIT_S) as lines:
            # Heartbeats may come before the first message with objects.
            first = next(message for message in map(json.loads, lines) if "objects" in message)
    changed = {key for change in first["changes"] for key in change["objects"]}
    assert "Deployment/default/shop" in changed


def test_the_dashboard_does_not_take_the_faults_of_the_test(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("webbrowser.open", lambda url: True)
    with LocalCluster(nodes=1) as kube:
        url = kube.dashboard()
        with (
            kube.fail(500, resource="nodes", optional=True),
            urlopen(f"{url}details?key=Node/node-0", timeout=WAIT_S) as details,
        ):
            assert ["Status", "Ready"] in json.load(details)["facts"]
