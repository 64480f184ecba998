"""In the place of its pod, an operator has only in-cluster credentials, unless it asks for `{kubeconfig}`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from apiserver import LocalCluster
from kvcluster.support.files.hidden_paths import find_parent_dir
from tests.apiserver.testing.installations import WITH_KUBECONFIG, installation, mirror
from tests.apiserver.testing.operator_pods import namespaces as namespaces
from tests.helpers.repetitions import integration_after_rows

pytestmark = pytest.mark.usefixtures("namespaces")

WAY_OUT = "write {kubeconfig} in an argument or in `env`"
LIST_CREDENTIALS = """
    echo "variable: ${KUBECONFIG:+set}."
    echo "in HOME: $(find "$HOME" -type f)."
    echo "files: $(find "$HOME/.." "$PRIVATE" -name config | grep -c .)."
    echo "argument: $(test -f "$0" && echo file)."
    test -s /var/run/secrets/kubernetes.io/serviceaccount/token && exit 3
"""
"""`files` counts the kubeconfigs that the process can see in the private directories of kvcluster."""


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster() as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("argument", "env", "lines"),
    integration_after_rows(
        1,
        [
            ("sh", {}, ["variable: .", "files: 0.", "argument: ."]),
            ("{kubeconfig}", {}, ["variable: .", "files: 1.", "argument: file."]),
            ("sh", WITH_KUBECONFIG, ["variable: set.", "files: 1.", "argument: ."]),
        ],
    ),
)
def test_a_kubeconfig_is_only_where_the_test_asks_for_it(
    kube: LocalCluster, monkeypatch: pytest.MonkeyPatch, argument: str, env: dict[str, str], lines: list[str]
):
    monkeypatch.setenv("KUBECONFIG", "/home/me/.kube/production")
    kube.apply(installation())
    with pytest.raises(AssertionError, match="exited with code 3") as failure:
        kube.run_operator(["sh", "-c", f"PRIVATE='{find_parent_dir()}'{LIST_CREDENTIALS}", argument], env=env).start()
    for line in [*lines, "in HOME: ."]:
        assert line in str(failure.value)
    assert (WAY_OUT in str(failure.value)) == ("files: 0." in lines)


@pytest.mark.integration
def test_an_operator_that_can_only_read_a_kubeconfig_starts_with_the_way_out(kube: LocalCluster):
    kube.apply(installation())
    with pytest.raises(AssertionError, match=f"(?s){WAY_OUT}.*KeyError: 'KUBECONFIG'"):
        kube.run_operator(mirror()).start()
    with kube.run_operator(mirror(), env=WITH_KUBECONFIG):
        assert kube.requests.count(verb="watch", user="system:serviceaccount:ops:mirror") == 1


@pytest.mark.integration
def test_a_start_that_times_out_without_a_request_names_the_way_out(kube: LocalCluster):
    kube.apply(installation())
    with pytest.raises(TimeoutError, match=f"(?s)it sent no request.*{WAY_OUT}"):
        kube.run_operator(["sleep", "600"], timeout_s=0.2).start()
