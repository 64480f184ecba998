"""Recorded states are compared without false alarms, and their differences are described in words."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from dataclasses import replace

import pytest

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.comparison import Comparison, ExpectedState, ReferencesDisagreeError
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import ObjectName
from tests.apiserver.explore.recorded_states import (
    Action,
    Play,
    manifest,
    network_policy,
    player,
    random_word,
    role,
    secret,
    site,
)
from tests.helpers.builders import config_map, container, deployment, job, pod, service

EQUAL = Comparison([], [], [])
BACKUP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "backup-"}}


@pytest.fixture(scope="module")
def play() -> Iterator[Play]:
    with player() as function:
        yield function


def differences(expected: ExpectedState, state: EndState) -> list[str]:
    return [*map(str, expected.compare(state).differences)]


def web(version: str) -> Object:
    obj = deployment("web", replicas=2)
    obj["spec"]["template"]["metadata"]["annotations"] = {"version": version}
    return obj


def test_a_quantity_of_a_custom_resource_is_compared_in_its_canonical_form(play: Play):
    expected = ExpectedState([play(site(spec={"quota": 10, "port": 80}))])
    assert differences(expected, play(site(spec={"quota": "10000m", "port": 80}))) == []
    assert differences(expected, play(site(spec={"quota": 11, "port": "80"}))) == [
        'site/blog: spec.port is "80" instead of 80',
        'site/blog: spec.quota is "11" instead of "10"',
    ]


def test_an_empty_spec_equals_an_absent_one(play: Play):
    """A webhook in Go adds one to an object that has none."""
    assert differences(ExpectedState([play(site())]), play(manifest("example.com/v1", "Site"))) == []


def test_runs_share_the_objects_with_which_they_start(play: Play):
    name = ObjectName("CustomResourceDefinition", "", "sites.example.com", "apiextensions.k8s.io")
    first, second = play(), play()
    assert first.objects[name] is second.objects[name]


# ---- objects ----


def test_each_run_has_other_incidental_values_and_they_are_no_difference(play: Play):
    def note(exposed: Object) -> Object:
        spec, metadata = exposed["spec"], exposed["metadata"]
        url = f"http://{spec['clusterIP']}:{spec['ports'][0]['nodePort']}"
        return config_map(url=url, seen=metadata["resourceVersion"], id=metadata["uid"][:8])

    *references, state = (
        play(web("1"), job(), service("web", selector={"app": "web"}, type="NodePort"), note) for _ in range(3)
    )
    assert ExpectedState(references).compare(state) == EQUAL

    def incidental_values(state: EndState) -> set[str]:
        pods = [obj for name, obj in state.objects.items() if name.kind == "Pod"]
        copied = state.objects[ObjectName("ConfigMap", "default", "c")]["data"]
        names, addresses = [obj["metadata"]["name"] for obj in pods], [obj["status"]["podIP"] for obj in pods]
        return {*names, *addresses, copied["seen"], copied["id"], *copied["url"].split(":")[1:]}

    assert incidental_values(references[0]).isdisjoint(incidental_values(references[1]))


def test_missing_and_remaining_objects(play: Play):
    expected = ExpectedState([play(config_map("a"), config_map("b"), "configmap/b", site(), "site/blog")])
    state = play(config_map("b"), config_map("c"), site({"finalizers": ["example.com/dns"]}), "site/blog")
    assert differences(expected, state) == [
        "configmap/a is missing",
        "configmap/b remains",
        "configmap/c exists, but should not",
        "site/blog remains: its deletion waits for the finalizer example.com/dns",
    ]
    missing = expected.compare(state).differences[0]
    assert (missing.key, missing.resource) == (("missing", ObjectName("ConfigMap", "default", "a"), ""), "configmaps")


def test_kinds_of_one_name_in_two_groups_are_different_objects(play: Play):
    core = manifest("v1", "Service", spec={"type": "ExternalName", "externalName": "a.test"})
    custom = manifest("example.com/v1", "Service")
    reference, only_core = play(core, custom), play(core)
    assert differences(ExpectedState([reference]), play(custom)) == ["service/blog is missing"]
    assert differences(ExpectedState([reference]), only_core) == ["service.example.com/blog is missing"]
    assert differences(ExpectedState([reference], Tolerances(["service.example.com/blog"])), only_core) == []


def test_objects_with_generated_names_are_counted_and_compared_one_by_one(play: Play):
    def backup(a: str, b: str) -> Object:
        return BACKUP | {"data": {"a": a, "b": b}}

    expected = ExpectedState([play(backup("1", "1"), backup("2", "2"))])
    assert differences(expected, play(backup("2", "2"), backup("1", "1"))) == []
    assert differences(expected, play(backup("1", "1"))) == ["configmap/backup-* exists once instead of twice"]
    assert len(differences(expected, play(backup("1", "2"), backup("2", "1")))) == 2


def test_random_names_and_keys_are_learned_from_the_references(play: Play):
    def run(*extra: Action, runs: int = 1) -> EndState:
        name = f"backup-{random_word()}"
        return play(config_map(name), pod(f"{name}-copy"), site(last=name, runs={random_word(): runs}), *extra)

    expected = ExpectedState([run(), run()])
    assert expected.compare(run()) == EQUAL
    assert differences(expected, run(config_map(f"backup-{random_word()}"), runs=2)) == [
        "configmap/backup-* exists twice instead of once",
        "site/blog: status.runs.* is 2 instead of 1",
    ]


def test_a_key_stands_for_any_node_only_if_the_references_have_placed_a_pod(play: Play):
    def assign(*roles: str) -> Object:
        return manifest("v1", "ConfigMap", data=dict(zip(["node-0", "node-1"], roles, strict=True)))

    usual, swapped = assign("primary", "replica"), assign("replica", "primary")
    expected = ExpectedState([play(usual), play(usual)])
    assert differences(expected, play(swapped)) == [
        'configmap/blog: data.node-0 is "replica" instead of "primary"',
        'configmap/blog: data.node-1 is "primary" instead of "replica"',
    ]
    assert differences(expected, play(usual, pod("p"), "pod/p")) == []
    assert differences(ExpectedState([play(usual, pod("p"))]), play(swapped, pod("p"))) == []


def test_a_change_of_an_object_that_the_references_do_not_write(play: Play):
    labeled = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "labels": {"a": "b"}}}
    assert differences(ExpectedState([play()]), play(labeled)) == [
        'namespace/default: metadata.labels.a is "b", but should not be set'
    ]


def test_references_with_different_objects_disagree_and_the_object_is_not_compared(play: Play):
    references = [play(config_map()), play()]
    expected = ExpectedState(references)
    with pytest.raises(ReferencesDisagreeError, match='end with 1, 0 of configmap/c; .* the mask "configmap/c"'):
        expected.check_agreement()
    assert [*map(expected.compare, references)] == [EQUAL, EQUAL]
    assert [*map(str, expected.not_compared())] == ["configmap/c: the number differs between the references"]
    ExpectedState(references, Tolerances(["configmap/c"])).check_agreement()


def test_the_state_of_the_copy_of_the_cluster_is_not_compared(play: Play):
    actions = (
        {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-0", "labels": {"site": "x"}}},
        manifest("v1", "Namespace"),
    )
    with player() as play_on_other_copy:
        state = play_on_other_copy(*actions)
    expected = ExpectedState([play(*actions), play(*actions)])
    assert expected.compare(state) == EQUAL
    own = "node/node-0: metadata.annotations[nodes.kvcluster/kubelet-socket]: the tolerance incidental ignores it"
    assert own in map(str, expected.not_compared())


# ---- fields that need a schema or a cluster ----


@pytest.mark.parametrize(
    ("right", "wrong", "difference"),
    [
        (network_policy(), network_policy({}), "networkpolicy/blog: spec.ingress also has {}"),
        (network_policy({"from": [{"podSelector": {}}]}),
         network_policy({"from": [{"podSelector": {}, "namespaceSelector": {}}]}),
         "networkpolicy/blog: spec.ingress[].from[].namespaceSelector is {}, but should not be set"),
        (role(secrets="get", pods="*"), role(secrets="*", pods="get"), "role/blog: rules[]."),
        (pod(containers=[container(args=["a", "b"])]), pod(containers=[container(args=["b", "a"])]),
         'pod/p: spec.containers[c].args has another order: ["b", "a"] instead of ["a", "b"]'),
        (service("s", clusterIP="10.96.0.50"), service("s", clusterIP="10.96.0.51"),
         'service/s: spec.clusterIP is "10.96.0.51" instead of "10.96.0.50"'),
    ],
    ids=["allow all", "empty selector", "swapped verbs", "swapped args", "fixed address"],
)  # fmt: skip
def test_a_difference_in_the_structure(play: Play, right: Object, wrong: Object, difference: str):
    assert differences(ExpectedState([play(right), play(right)]), play(wrong))[0].startswith(difference)


def test_a_map_that_only_some_references_have_may_have_only_their_keys(play: Play):
    with_map, without_map = play(site(spec={"port": 80, "labels": {"a": "1"}})), play(site(spec={"port": 80}))
    expected = ExpectedState([with_map, without_map])
    assert differences(expected, with_map) == differences(expected, without_map) == []
    assert differences(expected, play(site(spec={"port": 80, "labels": {"b": "1"}}))) == [
        'site/blog: spec.labels.b is "1", but should not be set'
    ]


def test_order_counts_in_atomic_lists_and_in_a_status_only_if_the_schema_says_so(play: Play):
    def run(*items: str) -> EndState:
        lists = dict.fromkeys(["plain", "atomic", "set", "unknown"], list(items))
        return play(site(spec=lists, **lists))

    forward, backward = run("a", "b"), run("b", "a")
    assert [(kind, path) for kind, _, path, *_ in ExpectedState([forward]).compare(backward).differences] == [
        ("order", path) for path in ("spec.atomic", "spec.plain", "spec.unknown", "status.atomic")
    ]
    assert ExpectedState([forward, backward]).compare(backward) == EQUAL


def test_the_order_of_the_endpoints_in_a_slice_does_not_count(play: Play):
    def run(*hosts: str) -> EndState:
        header = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "FQDN"}
        endpoints = [{"addresses": [f"{host}.example"]} for host in hosts]
        return play({**header, "metadata": {"name": "web", "namespace": "default"}, "endpoints": endpoints})

    expected = ExpectedState([run("a", "b")])
    assert not expected.compare(run("b", "a")).differences
    assert expected.compare(run("a", "c")).differences


def test_a_uid_stands_for_its_object(play: Play):
    def note(owner: Object) -> Object:
        return config_map(owner=owner["metadata"]["uid"])

    expected = ExpectedState([play(site(), "site/blog", site(), note)])
    assert differences(expected, play(site(), note, "site/blog", site())) == [
        'configmap/c: data.owner is "<uid of a deleted site/blog>" instead of "<uid of site/blog>"'
    ]


def test_a_uid_is_recognized_although_it_contains_a_random_part_of_a_name(play: Play):
    def note(owner: Object) -> Object:
        uid = owner["metadata"]["uid"]
        return config_map(owner=uid) | {"metadata": {"name": f"c-{uid}"}}

    def collide(owner: Object) -> Object:
        config = note(owner)
        config["metadata"]["labels"] = {"pod-template-hash": owner["metadata"]["uid"][-8:-2]}
        return config

    expected = ExpectedState([play(site(), note), play(site(), note)])
    assert [one.path for one in expected.compare(play(site(), collide)).differences] == [
        "metadata.labels.pod-template-hash"
    ]


def test_a_number_is_compared_although_it_was_a_resource_version(play: Play):
    reference = play(config_map(rate="20"))
    assert differences(ExpectedState([reference]), play(config_map(rate="10"))) == [
        'configmap/c: data.rate is "10" instead of "20"'
    ]


def test_a_random_password_must_exist_and_match_its_copies(play: Play):
    def run(password: str, old: str = "") -> EndState:
        checksum = hashlib.sha256((old or password).encode()).hexdigest()
        return play(secret(password=password), config_map(url=f"db://ada:{old or password}@db", checksum=checksum))

    expected = ExpectedState([run(random_word()), run(random_word())])
    assert differences(expected, run(random_word())) == []
    assert sorted(differences(expected, run(random_word(), random_word()))) == [
        "configmap/c: data.checksum does not match data.password of secret/login",
        "configmap/c: data.url does not match data.password of secret/login",
    ]
    assert "secret/login: data is missing" in differences(expected, play(secret(), config_map(url="a", checksum="b")))


def test_secret_values_are_never_shown(play: Play):
    def run(password: str) -> EndState:
        document = json.dumps({password[:3]: password[3:]})
        login = secret(password=password, pin=password[-1], user="login", file=document)
        return play(login, config_map(url=f"db://ada:{password}@db", file=document))

    state = run("swordfish")
    assert differences(ExpectedState([run("open sesame")]), state) == [
        "configmap/c: data.file has another value",
        "configmap/c: data.url has another value",
        "secret/login: data.file has another value",
        "secret/login: data.password has another value",
        "secret/login: data.pin has another value",
    ]
    assert state.redact("login: sent swordfish as c3dvcmRmaXNo") == "login: sent <secret> as <secret>"
    for shown in (repr(state), json.dumps(state.to_json())):
        assert "c3dvcmRmaXNo" not in shown and "rdfish" not in shown


# ---- creates and deletes ----


def test_a_skipped_rollout_is_correct_but_an_extra_one_is_not(play: Play):
    one, two = play(web("2")), play(web("1"), web("2"))
    assert ExpectedState([two]).compare(one) == EQUAL
    assert "replicaset/web-* was created twice instead of once" in map(str, ExpectedState([one]).compare(two).recreated)


@pytest.mark.parametrize(
    ("usual", "actions", "recreated", "transient"),
    [
        ([config_map()], [config_map(), "configmap/c", config_map()],
         ["configmap/c was deleted, but should not have been, and was created twice instead of once"], []),
        ([BACKUP], [BACKUP, "configmap/{name}", BACKUP],
         ["configmap/backup-* was deleted, but should not have been, and was created twice instead of once"], []),
        ([], [config_map(), "configmap/c"], [], ["configmap/c was created once too often, and is gone again"]),
        ([BACKUP], [BACKUP, BACKUP, "configmap/{name}"],
         [], ["configmap/backup-* was created once too often, and is gone again"]),
    ],
    ids=["made again", "replaced under another name", "surplus", "duplicate"],
)  # fmt: skip
def test_an_object_that_is_made_again_differs_from_a_surplus_one_that_is_gone(
    play: Play, usual: list[Action], actions: list[Action], recreated: list[str], transient: list[str]
):
    comparison = ExpectedState([play(*usual)]).compare(play(*actions))
    assert [[*map(str, part)] for part in comparison] == [[], recreated, transient]


def test_a_pod_in_its_grace_period_counts_as_deleted(play: Play):
    gone = play(pod("p"), "pod/p")
    ((name, last),) = gone.deleted
    terminating = replace(gone, objects={**gone.objects, name: last}, deleted=[])
    assert ExpectedState([terminating]).compare(gone) == EQUAL


# ---- what pods have started with ----

FROM_ENVIRONMENT = pod(containers=[container(envFrom=[{"configMapRef": {"name": "c"}}])])
FROM_VOLUME = pod(
    containers=[container(volumeMounts=[{"name": "v", "mountPath": "/v"}])],
    volumes=[{"name": "v", "configMap": {"name": "c"}}],
)
STALE = "pod/p started with an earlier version of configmap/c, and was not restarted"


@pytest.mark.parametrize("reader", [FROM_ENVIRONMENT, FROM_VOLUME], ids=["environment", "volume"])
def test_a_lost_restart_is_a_difference(play: Play, reader: Object):
    restarted = play(config_map(a="1"), reader, config_map(a="2"), "pod/p", reader)
    forgotten = play(config_map(a="1"), reader, config_map(a="2"))
    assert differences(ExpectedState([restarted]), forgotten) == [STALE]
    [stale] = ExpectedState([restarted]).compare(forgotten).differences
    assert differences(ExpectedState([restarted], Tolerances([stale.mask])), forgotten) == []
    assert differences(ExpectedState([forgotten]), restarted) == []


@pytest.mark.parametrize(("reader", "lines"), [(FROM_ENVIRONMENT, [STALE]), (FROM_VOLUME, [])], ids=["env", "volume"])
def test_a_pod_that_starts_too_early_may_still_follow_a_volume(play: Play, reader: Object, lines: list[str]):
    expected = ExpectedState([play(config_map(a="2"), reader)])
    assert differences(expected, play(config_map(a="1"), reader, config_map(a="2"))) == lines


def test_an_object_that_is_stored_in_protobuf_is_recorded(play: Play):
    data = {"a": '"' * 800_000}  # too large for the store in JSON
    state = play(manifest("v1", "ConfigMap", "large"), manifest("v1", "ConfigMap", "large", data=data))
    assert [obj.get("data") == data for name, obj in state.objects.items() if name.name == "large"] == [True]
