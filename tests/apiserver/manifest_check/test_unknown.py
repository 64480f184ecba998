"""What `try` reports about objects whose readiness is unknown."""

from __future__ import annotations

import json
from xml.etree import ElementTree

import pytest

from apiserver import LocalCluster
from apiserver.diagnosis.assumptions import Assumptions
from apiserver.manifest_check.check import check_manifests
from apiserver.manifest_check.files import Inputs, Manifest
from apiserver.manifest_check.formats import FORMATS, to_markdown
from apiserver.testing.access import backend_of, thread_of
from tests.apiserver.diagnosis.test_verdicts import CRD, cache, conditions, why
from tests.helpers.builders import config_map


@pytest.mark.integration
def test_why_and_try_call_a_kind_that_cannot_be_listed_unknown(kube: LocalCluster):
    manifests = [Manifest("all.yaml", obj) for obj in (CRD, cache(status=conditions(Ready="True")))]
    kube.apply(CRD)
    with kube.fail(500, verb="list", resource="caches", user_agent="*"):
        findings = thread_of(kube).run(check_manifests, backend_of(kube), manifests)
        code, lines = why(kube)
    assert [(each.problem, each.message) for each in findings] == [("unknown", "could not list caches.example.com")]
    assert (code, lines[0]) == (3, "unknown: could not list caches.example.com")


def test_each_format_of_try_says_what_is_unknown(kube: LocalCluster):
    manifests = [Manifest("all.yaml", obj) for obj in (CRD, cache(), config_map())]
    findings = thread_of(kube).run(check_manifests, backend_of(kube), manifests)
    inputs = Inputs(manifests, [], [])
    text, as_json, junit = (FORMATS[name](inputs, findings, Assumptions()) for name in ("text", "json", "junit"))
    assert text.splitlines() == [
        "unknown: cache/c (all.yaml)",
        "    it has no status: no controller has reported on it",
        "3 objects: all are accepted; the readiness of 1 is unknown. Not examined: what containers do (they do not run).",
    ]
    assert json.loads(as_json).items() >= {"verdict": "unknown", "unknown": 1}.items()
    assert [case.get("name") for case in ElementTree.fromstring(junit).findall("testcase[skipped]")] == ["cache/c"]
    assert "✅" not in to_markdown("all.yaml", inputs, findings)
