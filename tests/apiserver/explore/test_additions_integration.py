"""Which dependents get the annotation of another client, and what a run shows about it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from apiserver.explore.properties.additions import (
    ALL_REPLACED,
    FOREIGN,
    NO_RECONCILE,
    NOT_REACHED,
    UPDATE_REJECTED,
    derive_additions,
    find_fate,
)
from apiserver.explore.properties.dependents import derive_drifts, locate_dependents
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import write_scripts
from tests.apiserver.explore.recorded_states import Play, player, secret, site
from tests.apiserver.testing.client_samples import build_request
from tests.helpers.builders import config_map, deployment, pod


@pytest.fixture(scope="module")
def play() -> Iterator[Play]:
    with player() as function:
        yield function


def test_each_workload_has_one_check_and_the_other_dependents_share_one(play: Play):
    workloads = [deployment("web", replicas=0), deployment("db", replicas=0)]
    state = play(*workloads, config_map(), secret(pin="739"), pod("single"))
    names = [name for name in state.written if name.kind in ("Deployment", "ConfigMap", "Secret", "Pod")]
    dependents = list(locate_dependents([state], names))
    sample = Sample("site/blog", site({"namespace": "default"}), "sites", {}, [])

    scripts = write_scripts(sample, [], [], list(derive_drifts(dependents)), list(derive_additions(dependents)), None)

    assert {one.check.place: [str(added.name) for added in one.additions] for one in scripts if one.additions} == {
        "keep:deployment/db": ["deployment/db", "deployment/db"],
        "keep:deployment/web": ["deployment/web", "deployment/web"],
        "keep:annotations": ["configmap/c", "secret/login"],
    }


ANNOTATED = FOREIGN.patch["metadata"]


@pytest.mark.parametrize(
    ("metadata", "requests", "is_removed", "obstacle"),
    [
        pytest.param(ANNOTATED, [("GET", "configmaps/c")], False, "", id="kept"),
        pytest.param(ANNOTATED, [("PUT", "secrets/login")], False, "", id="kept, and the sample is written"),
        pytest.param(ANNOTATED, [], False, NO_RECONCILE, id="no request"),
        pytest.param(ANNOTATED, [("GET", "secrets/login")], False, NO_RECONCILE, id="only the sample is read"),
        pytest.param(ANNOTATED, [("GET", "configmaps")], False, NO_RECONCILE, id="a cache is filled"),
        pytest.param(ANNOTATED, [("PUT", "configmaps/lock")], False, NO_RECONCILE, id="unrelated write"),
        pytest.param(
            ANNOTATED,
            [("PUT", "configmaps/c", 422)],
            False,
            UPDATE_REJECTED.format("configmap/c"),
            id="rejected update",
        ),
        pytest.param(
            ANNOTATED, [("PUT", "configmaps/c", 409), ("PUT", "configmaps/c")], False, "", id="retried update"
        ),
        pytest.param({}, [("PUT", "configmaps/c")], True, "", id="removed"),
        pytest.param({}, [("PUT", "configmaps/c", 409)], False, ALL_REPLACED, id="removed by another client"),
        pytest.param({"uid": "new"}, [("PUT", "configmaps/c")], False, ALL_REPLACED, id="new UID"),
    ],
)
def test_a_result_needs_a_request_of_the_operator(
    play: Play, metadata: dict, requests: list[tuple], is_removed: bool, obstacle: str
):
    before = play(secret(pin="739"), config_map())
    [sample], [name] = ([name for name in before.written if name.kind == kind] for kind in ("Secret", "ConfigMap"))
    additions = list(derive_additions(locate_dependents([before], [name])))
    obj = before.objects[name]
    after = replace(before, objects=before.objects | {name: obj | {"metadata": obj["metadata"] | metadata}})

    fate = find_fate(additions, sample, [before], before, after, [[], [build_request(*each) for each in requests]])

    assert (bool(fate.removed), fate.obstacle) == (is_removed, obstacle)


@pytest.mark.parametrize(("read", "obstacle"), [(["a", "b"], ""), (["a"], NOT_REACHED.format("configmap/b"))])
def test_a_reconcile_that_stops_halfway_proves_nothing(play: Play, read: list[str], obstacle: str):
    annotated = [config_map(name) | {"metadata": {"name": name} | ANNOTATED} for name in ("a", "b")]
    state = play(secret(pin="739"), *annotated)
    [sample], names = ([name for name in state.written if name.kind == kind] for kind in ("Secret", "ConfigMap"))
    additions = list(derive_additions(locate_dependents([state], names)))
    requests = [build_request("GET", f"configmaps/{name}") for name in read]

    assert find_fate(additions, sample, [state], state, state, [[], [], requests]).obstacle == obstacle


@pytest.mark.parametrize(("target", "obstacle"), [("secrets/login", NO_RECONCILE), ("configmaps/c", "")])
def test_a_write_of_the_sample_shows_no_reconcile_if_kopf_keeps_records_in_it(play: Play, target: str, obstacle: str):
    before = play(secret(pin="739"), config_map())
    [sample], [name] = ([name for name in before.written if name.kind == kind] for kind in ("Secret", "ConfigMap"))
    additions = list(derive_additions(locate_dependents([before], [name])))
    objects = dict(before.objects)
    record = {"annotations": {"kopf.zalando.org/last-handled-configuration": "{}"}}
    for annotated, metadata in ((sample, record), (name, ANNOTATED)):
        objects[annotated] = objects[annotated] | {"metadata": objects[annotated]["metadata"] | metadata}
    after = replace(before, objects=objects)

    fate = find_fate(additions, sample, [before], before, after, [[], [build_request("PATCH", target)]])

    assert fate.obstacle == obstacle
