"""KubeSchedulerConfiguration: what kube-scheduler accepts and rejects, and what the arguments of plugins do."""

from __future__ import annotations

import pytest

from apiserver.features import DEFAULT_VERSION, KubernetesVersion, find_features, using_features
from apiserver.objects.meta import Object, load_config_file
from apiserver.scheduler import Placement, PluginError, check_config, parse_config, simulate, unresolvable
from apiserver.scheduler.profile_builder import build_profiles
from tests.apiserver.scheduler.configurations import PATH, Case, describe, load, shorten
from tests.helpers import builders

CASES = [case for case in load() if case.line and case.line[0] != "#"]
METHODS = {"Filter": "filter", "PostFilter": "post_filter", "Score": "score"}
ADDED = {"Filter": "NodeDeclaredFeatures", "Score": "DynamicResources"}
"""The plugins that have joined an extension point since 1.34."""


def outcome(case: Case, version: KubernetesVersion = DEFAULT_VERSION) -> list[str]:
    try:
        config = parse_config(load_config_file(case.text.encode()), version=version)
        with using_features(find_features(version)):
            profile = next(iter(build_profiles(config, None).values()))
    except PluginError as error:
        return [shorten(str(error))]
    return [
        describe(point, [(name, profile.weights[name]) for name in profile.order[method] if is_compared(name, point)])
        for point, method in METHODS.items()
    ]


def is_compared(name: str, point: str) -> bool:
    return name != ADDED.get(point) and " " not in name  # extenders and stand-ins have a blank in their name


def test_configurations_are_accepted_and_rejected_as_by_kube_scheduler():
    default = {line.split()[0]: line for line in CASES[0].find("=")}
    differences = []
    for case in CASES:
        points = default | {line.split()[0]: line for line in case.find("=")}
        assert bool(case.find("<")) <= bool(case.find(">") or case.find("!")), f"kube-scheduler accepts {case.line}"
        expected = case.find("<") or case.find(">") or list(points.values())
        if (found := outcome(case)) != expected:
            differences.append("\n".join([case.line, *expected, *found]))
    assert not differences, "\n\n".join(differences)


def test_the_recorded_version_accepts_what_only_newer_ones_reject():
    [case] = (each for each in CASES if each.find("!"))
    assert outcome(case, "1.34") == outcome(CASES[0], "1.34")


def test_the_defaults_that_kube_scheduler_writes_are_loaded():
    written = load_config_file(PATH.with_name("written-configuration.yaml").read_bytes())
    check_config(parse_config(written))


def test_a_file_may_have_further_documents_but_no_duplicate_keys():
    assert load_config_file(b"a: 1\n---\n") == {"a": 1}
    with pytest.raises(ValueError, match='line 2: key "a" already set in map'):
        load_config_file(b"a: 1\na: 2\n")


GPU, DISK = "vendor.example/gpu", "ephemeral-storage"


def node_with(name: str, **allocatable: str) -> Object:
    return builders.node(name, status={"allocatable": {"cpu": "4", "memory": "4Gi", "pods": "9", **allocatable}})


def place(line: str, nodes: list[Object], requests: Object) -> Placement:
    container = {"name": "c", "image": "i", "resources": {"requests": requests, "limits": requests}}
    config = parse_config(load_config_file(Case(line, []).text.encode()))
    (placement,) = simulate(nodes, [{"metadata": {"name": "p"}, "spec": {"containers": [container]}}], config)
    return placement


@pytest.mark.parametrize(
    ("line", "requests", "fits"),
    [
        ("NodeResourcesFit {ignoredResourceGroups: [vendor.example]}", {GPU: "1"}, True),
        ("NodeResourcesFit {ignoredResourceGroups: [example]}", {GPU: "1"}, False),
        ("NodeResourcesFit {ignoredResources: [cpu]}", {"cpu": "5"}, False),
        ("plugins {filter: {disabled: [{name: NodeResourcesFit}]}}", {"cpu": "5"}, True),
        ("plugins {preFilter: {disabled: [{name: VolumeZone}, {name: NodeAffinity}]}}", {}, True),
        ("plugins {preFilter: {disabled: [{name: NodePorts}]}}", {}, False),
        ("plugins {preScore: {disabled: [{name: NodeResourcesFit}]}}", {}, True),
        ("plugins {preScore: {disabled: [{name: TaintToleration}]}}", {}, False),
    ],
)
def test_the_configuration_decides_whether_a_pod_fits(line: str, requests: Object, fits: bool):
    assert bool(place(line, [node_with("a"), node_with("b")], requests).node) == fits


class RejectAll:
    name = "RejectAll"

    def filter(self, state, pod, node):
        return unresolvable("no")

    def score(self, state, pod, node):
        return 0


@pytest.mark.parametrize(
    ("plugins", "fits"),
    [
        ("{filter: {enabled: [PLUGIN]}}", False),
        ("{score: {enabled: [PLUGIN]}}", True),
        ("{multiPoint: {enabled: [PLUGIN]}, filter: {disabled: [PLUGIN]}}", True),
    ],
)
def test_a_third_party_plugin_runs_only_where_it_is_enabled(plugins: str, fits: bool):
    line = "plugins " + plugins.replace("PLUGIN", f'{{name: "{__name__}:RejectAll"}}')
    assert bool(place(line, [node_with("a")], {}).node) == fits


CURVE = "{type: RequestedToCapacityRatio, requestedToCapacityRatio: {shape: [{}, {utilization: 100, score: 10}]}}"
WITH_GPU = f"{{resources: [{{name: cpu}}, {{name: memory}}, {{name: {GPU}}}]}}"


@pytest.mark.parametrize(
    ("line", "requests", "score"),
    [
        (f"NodeResourcesFit {{scoringStrategy: {CURVE}}}", {"cpu": "2", "memory": "1Gi"}, 38),
        (f"NodeResourcesFit {{scoringStrategy: {CURVE}}}", {"cpu": "2", "memory": "1"}, 50),
        (f"NodeResourcesFit {{scoringStrategy: {{type: LeastAllocated, resources: [{{name: {DISK}}}]}}}}", {}, 100),
        ("NodeResourcesBalancedAllocation {}", {"cpu": "1", "memory": "1Gi", GPU: "1"}, 75),
        (f"NodeResourcesBalancedAllocation {WITH_GPU}", {"cpu": "1", "memory": "1Gi", GPU: "1"}, 57),
        (f"NodeResourcesBalancedAllocation {WITH_GPU}", {"cpu": "1", "memory": "1Gi"}, 75),
    ],
    ids=["rounded", "without zeros", "disk", "unlisted GPU", "three resources", "no GPU requested"],
)
def test_arguments_change_scores(line: str, requests: Object, score: int):
    placement = place(line, [node_with("a", **{GPU: "1", DISK: "1Gi"})], requests)
    assert placement.scores["a"][line.split()[0]] == score
