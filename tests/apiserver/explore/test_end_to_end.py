"""The test of `explore` in `make test`: one fault reveals the bug of an example operator."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from apiserver import LocalCluster

EXAMPLE = Path(__file__).resolve().parents[3] / "examples/faulty_operators"


def create_a_site(kube: LocalCluster) -> None:
    kube.apply(EXAMPLE / "site.yaml")
    kube.wait("site/blog", "Ready")


@pytest.mark.usefixtures("one_reference")
def test_an_operator_that_is_killed_between_two_writes_leaves_a_wrong_state():
    fault = "kill:create:secrets:blog:1"
    operator = [sys.executable, EXAMPLE / "crash.py", "faulty"]
    with LocalCluster(nodes=0) as kube:
        kube.apply(EXAMPLE / "site-crd.yaml")
        result = kube.explore(create_a_site, operator=operator, only=[fault], patience_s=3, check=False)
        assert kube.get("site/blog") is None, "the runs must use copies of the cluster"
    [run] = result.runs
    assert (run.fault.id, run.verdict) == (fault, "wrong state")
    assert "configmap/blog is missing" in "\n".join(run.symptoms)
