"""Installs and tests the chart in testdata/web with Helm, as a CI job does."""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.apiserver.cli.stand_in import Kind
from tests.helpers.processes import find_binary
from tests.helpers.waiting import WAIT_S

CHART = Path(__file__).with_name("testdata") / "web"
IMAGE = "busybox:1"
"""The image of the chart's pods. Their pull policy is Never, so it must be loaded."""
VARIANTS = {
    "correct": [],
    "no-service": ["--set=hasService=false"],
    "wrong-selector": ["--set=selector=shop"],
    "wrong-target-port": ["--set=targetPort=8081"],
    "wrong-flag": ["--set=foregroundFlag=--foreground"],
    "failing-test": ["--set=testScript=exit 1"],
}
"""The arguments of `helm install` for the correct chart, and for each planted fault."""
HELM = find_binary("helm")
needs_helm = pytest.mark.skipif(HELM is None, reason="not installed: python tools/binaries helm")


class Outcome(NamedTuple):
    """Whether `helm test` has passed, and the log of the test's pod."""

    is_green: bool
    log: str


def run_variants(kind: Kind, variants: Iterable[str]) -> dict[str, Outcome]:
    """Installs and tests these variants at the same time, each in a namespace of its name. Returns the outcome of each."""

    def run(variant: str) -> Outcome:
        assert HELM is not None
        flags = [f"--namespace={variant}", f"--timeout={WAIT_S}s"]
        installed = kind.run([HELM, "install", "web", str(CHART), "--create-namespace", *flags, *VARIANTS[variant]])
        assert installed.returncode == 0, installed.stderr

        # With --wait, Helm would report the server that crashes only after its timeout. So the test waits for the
        # state that it expects, and no variant is red merely because its server was slow.
        if variant == "wrong-flag":
            kind.kubectl(f"wait --for=create pods --selector=app=web {' '.join(flags)}")
            has_crashed = "jsonpath={.status.containerStatuses[0].lastState.terminated.exitCode}=1"
            kind.kubectl(f"wait --for={has_crashed} pods --selector=app=web {' '.join(flags)}")
        else:
            kind.kubectl(f"rollout status deployment/web {' '.join(flags)}")

        tested = kind.run([HELM, "test", "web", *flags])
        return Outcome(tested.returncode == 0, kind.kubectl(f"logs test --namespace={variant}"))

    variants = list(variants)
    with ThreadPoolExecutor(len(variants)) as pool:
        return dict(zip(variants, pool.map(run, variants), strict=True))
