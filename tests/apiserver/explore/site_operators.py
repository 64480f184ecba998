"""Explores small operators for the Sites of examples/faulty_operators."""

from __future__ import annotations

import sys
from pathlib import Path

from apiserver import Exploration, LocalCluster

EXAMPLES = Path(__file__).resolve().parents[3] / "examples/faulty_operators"
CRD = EXAMPLES / "site-crd.yaml"
SAMPLE = EXAMPLES / "site.yaml"


def build_site(**spec: object) -> dict:
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}, "spec": spec}


def explore_source(kube: LocalCluster, source: str, **options) -> Exploration:
    """Explores an operator that is given as its source, which may import the modules of the examples."""
    defaults = {"samples": SAMPLE, "env": {"PYTHONPATH": str(EXAMPLES)}, "patience_s": 1, "check": False}
    return kube.explore(operator=[sys.executable, "-c", source], **defaults | options)
