"""The example operators, and the tests that their reader gets from `pytest`. `make repeat` runs their other tests."""

from __future__ import annotations

import runpy
import shutil
import sys

import pytest

from apiserver import LocalCluster
from tests.apiserver.explore.recordings.subjects import FAULTY, WEBSITE
from tests.apiserver.explore.site_operators import build_site

KOPF_EXAMPLE = FAULTY.with_name("kopf_operator")


@pytest.mark.recorded
def test_the_test_of_the_faulty_operators_passes():
    example = runpy.run_path(str(FAULTY / "test_faulty_operators.py"))
    with LocalCluster(**example["pytestmark"].kwargs) as kube:
        example["test_its_kind_of_fault_reveals_the_bug"](kube, example["BUGS"][0])


@pytest.mark.recorded
@pytest.mark.skipif(not shutil.which("kubectl"), reason="a kustomization needs kubectl")
def test_the_test_of_the_website_operator_passes(kube: LocalCluster):
    runpy.run_path(str(WEBSITE / "test_website_operator.py"))["test_a_deleted_dependent_is_missed"](kube)


def create_and_scale_a_site(kube: LocalCluster) -> None:
    for servers in (1, 2):
        kube.apply(build_site(image="nginx", servers=servers))
        kube.wait("site/blog", lambda found, servers=servers: found.get("status", {}).get("servers") == servers)


@pytest.mark.parametrize(
    "only",
    [
        pytest.param("kill:create:*", marks=pytest.mark.recorded, id="kill"),
        pytest.param((), marks=[pytest.mark.slow, pytest.mark.timeout(1800)], id="all"),
    ],
)
def test_the_kopf_example(only: str | tuple[()]):
    command = [sys.executable, "-m", "kopf", "run", "--standalone", "--namespace=default", KOPF_EXAMPLE / "sites.py"]
    with LocalCluster(nodes=1, apply=[KOPF_EXAMPLE / "site-crd.yaml"]) as kube:
        kube.explore(create_and_scale_a_site, operator=command, only=only)
