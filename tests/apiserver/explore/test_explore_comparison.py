"""End states are compared without false alarms, and their differences are described in words."""

from __future__ import annotations

import asyncio
import hashlib
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest

from apiserver import AsyncLocalCluster
from apiserver.client import Object
from apiserver.explore.comparison import ExpectedState, ReferencesDisagreeError
from apiserver.explore.end_state import EndState, ObjectName, StateRecorder
from apiserver.explore.masks import Masks
from kvcluster.timing.virtual_clock import VirtualClock
from tests.builders import config_map, deployment, job, node, pod, service

Action = Object | str
"""An object to apply, or the name of one to delete."""
Play = Callable[..., EndState]

CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: sites, kind: Site}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
"""


@pytest.fixture(scope="module")
def play() -> Iterator[Play]:
    """Runs actions on a cluster without a seed, and returns the end state. A function gets the previous object."""
    clock = VirtualClock("manual")
    cluster = AsyncLocalCluster(nodes=2, time=clock, apply=CRD)

    async def start() -> None:
        await cluster.start()
        await cluster.wait_ready()
        await cluster.set_baseline()

    async def run(actions: tuple[Action | Callable[[Object], Object], ...]) -> EndState:
        await cluster.reset()
        async with StateRecorder(cluster) as recorder:
            last: Object = {}
            for action in actions:
                if isinstance(action, str):
                    await cluster.objects.delete(action, wait=False)
                else:
                    (last,) = await cluster.objects.apply(action(last) if callable(action) else action)
                await clock.advance(3)
            return await recorder.read()

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(start())
        yield lambda *actions: runner.run(run(actions))
        runner.run(cluster.stop())


def site(metadata: Object | None = None, **status: Any) -> Object:
    metadata = {"name": "blog", **(metadata or {})}
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": metadata, "status": status}


def state_with(obj: Object) -> EndState:
    """Builds the state of a run that has written one Site, on a cluster with two nodes. It is faster than `play`."""
    name = ObjectName("Site", "default", "blog")
    nodes = {ObjectName("Node", "", each): node(each) for each in ("node-0", "node-1")}
    return EndState({name: obj | {"metadata": {"name": "blog", "generation": 1}}, **nodes}, written={name})


def secret(**data: str) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": data}


def web(version: str) -> Object:
    obj = deployment("web", replicas=2)
    obj["spec"]["template"]["metadata"]["annotations"] = {"version": version}
    return obj


def random_word() -> str:
    return f"x{uuid.uuid4().hex[:12]}"


def test_generated_names_hashes_uids_times_and_addresses_need_no_second_reference(play: Play):
    def run() -> EndState:
        return play(web(str(uuid.uuid4())), service("web", selector={"app": "web"}), job())

    expected, state = ExpectedState([run()]), run()
    assert expected.differences(state) == expected.extra_writes(state) == []


@pytest.mark.slow
def test_a_skipped_rollout_is_correct_but_an_extra_one_is_not(play: Play):
    one, two = play(web("2")), play(web("1"), web("2"))
    assert ExpectedState([two]).differences(one) == ExpectedState([two]).extra_writes(one) == []
    assert "replicaset/web-* was created twice instead of once" in ExpectedState([one]).extra_writes(two)


def test_missing_and_remaining_objects(play: Play):
    expected = ExpectedState([play(config_map("a"), config_map("b"), "configmap/b", site(), "site/blog")])
    state = play(config_map("b"), config_map("c"), site({"finalizers": ["example.com/dns"]}), "site/blog")
    assert expected.differences(state) == [
        "configmap/a is missing",
        "configmap/b remains",
        "configmap/c exists, but should not",
        "site/blog remains: its deletion waits for the finalizer example.com/dns",
    ]


def test_objects_with_generated_names_are_counted(play: Play):
    backup = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "backup-"}}
    assert ExpectedState([play(backup)]).differences(play(backup, backup)) == [
        "configmap/backup-* exists twice instead of once"
    ]


def test_an_object_that_is_replaced_leaves_only_extra_writes(play: Play):
    expected, state = ExpectedState([play(config_map())]), play(config_map(), "configmap/c", config_map())
    assert expected.differences(state) == []
    assert expected.extra_writes(state) == [
        "configmap/c was deleted, but should not have been",
        "configmap/c was created twice instead of once",
    ]


def test_a_pod_in_its_grace_period_counts_as_deleted(play: Play):
    gone = play(pod("p"), "pod/p")
    ((name, last),) = gone.deleted
    terminating = replace(gone, objects={**gone.objects, name: last}, deleted=[])
    expected = ExpectedState([terminating])
    assert expected.differences(gone) == expected.extra_writes(gone) == []


def test_a_change_of_an_object_that_the_references_do_not_write(play: Play):
    labelled = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "labels": {"a": "b"}}}
    assert ExpectedState([play()]).differences(play(labelled)) == [
        'namespace/default: metadata.labels.a is "b", but should not be set'
    ]


def ready(status: str, **fields: Any) -> Object:
    return {"type": "Ready", "status": status, **fields}


@pytest.mark.parametrize(
    ("usual", "found", "difference"),
    [
        ({"size": 3}, {"size": 2}, "status.size is 2 instead of 3"),
        ({"size": 1 << 31}, {"size": 1 << 30}, "status.size is 1073741824 instead of 2147483648"),
        ({"dns": {"a": 1, "b": 2}, "size": 1}, {"size": 1}, "status.dns is missing"),
        ({"members": ["a", "b"]}, {"members": ["b", "a"]}, None),
        ({"members": ["a", "b"]}, {"members": ["a"]}, 'status.members lacks "b"'),
        ({"members": ["a"]}, {"members": ["a", "a"]}, 'status.members also has "a"'),
        ({"members": []}, {}, None),
        ({"conditions": [ready("True", message="created")]}, {"conditions": [ready("True", message="found")]}, None),
        ({"conditions": [ready("True")]}, {"conditions": [ready("False")]},
         'status.conditions[Ready].status is "False" instead of "True"'),
        ({"observedGeneration": 1}, {"observedGeneration": 0},
         "status.observedGeneration is <an older generation> instead of <the current generation>"),
        ({"at": "since 2026-01-02T03:04:05Z"}, {"at": "since 2026-01-02T03:04:06.5+01:00"}, None),
        ({"at": time.time()}, {"at": int(time.time() + 9)}, None),
        ({"backup": "db-20260102-030405"}, {"backup": "db-20260102-030406"}, None),
        ({"url": "http://10.0.0.1:80/"}, {"url": "http://10.0.0.2:80/"}, None),
        ({"url": "http://10.0.0.1:80/"}, {"url": "http://10.0.0.1:81/"}, 'status.url is "http://<address>:81/" instead of "http://<address>:80/"'),
        ({"on": "node-0", "ip": "fd00:10:20::1"}, {"on": "node-1", "ip": "fd00:10:20::2"}, None),
    ],
)  # fmt: skip
def test_fields(usual: Object, found: Object, difference: str | None):
    differences = ExpectedState([state_with(site(**usual))]).differences(state_with(site(**found)))
    assert differences == ([f"site/blog: {difference}"] if difference else [])


def test_a_uid_stands_for_its_object(play: Play):
    def note(owner: Object) -> Object:
        return config_map(owner=owner["metadata"]["uid"])

    expected = ExpectedState([play(site(), "site/blog", site(), note)])
    assert expected.differences(play(site(), note, "site/blog", site())) == [
        'configmap/c: data.owner is "<uid of a deleted site/blog>" instead of "<uid of site/blog>"'
    ]


def test_a_copied_resource_version_is_not_compared(play: Play):
    def note(source: Object) -> Object:
        return config_map(seen=source["metadata"]["resourceVersion"])

    assert ExpectedState([play(site(a=2), note)]).differences(play(site(a=1), site(a=2), note)) == []


def test_random_names_and_keys_are_learned_from_the_references(play: Play):
    def run(*extra: Action) -> EndState:
        name = f"backup-{random_word()}"
        return play(config_map(name), pod(f"{name}-copy"), site(last=name, runs={random_word(): 1}), *extra)

    expected = ExpectedState([run(), run(), run()])
    assert expected.differences(run()) == []
    assert expected.differences(run(config_map(f"backup-{random_word()}"))) == [
        "configmap/backup-* exists twice instead of once"
    ]


def test_a_random_password_must_exist_and_match_its_copies(play: Play):
    def run(password: str, old: str = "") -> EndState:
        checksum = hashlib.sha256((old or password).encode()).hexdigest()
        return play(secret(password=password), config_map(url=f"db://ada:{old or password}@db", checksum=checksum))

    expected = ExpectedState([run(random_word()), run(random_word())])
    assert expected.differences(run(random_word())) == []
    assert sorted(expected.differences(run(random_word(), random_word()))) == [
        "configmap/c: data.checksum does not match data.password of secret/login",
        "configmap/c: data.url does not match data.password of secret/login",
    ]
    assert expected.differences(play(secret(), config_map(url="a", checksum="b"))) == ["secret/login: data is missing"]


def test_secret_values_are_never_shown(play: Play):
    def run(password: str) -> EndState:
        return play(
            secret(password=password, pin=password[-1], user="login"), config_map(url=f"db://ada:{password}@db")
        )

    state = run("swordfish")
    assert ExpectedState([run("open sesame")]).differences(state) == [
        "configmap/c: data.url has another value",
        "secret/login: data.password has another value",
        "secret/login: data.pin has another value",
    ]
    assert state.redact("login: sent swordfish as c3dvcmRmaXNo") == "login: sent <secret> as <secret>"
    assert "c3dvcmRmaXNo" not in repr(state)


@pytest.mark.parametrize(
    ("mask", "count"),
    [("site/blog", 0), ("sites/b*", 0), ("Site:status", 0), ("site/*:status.tries", 1), ("status.*.a", 1),
     ("status.tr", 2), ("pod/*", 2)],
)  # fmt: skip
def test_masks_of_the_user(mask: str, count: int):
    expected = ExpectedState([state_with(site(size=1, tries={"a": 1}))], Masks([mask]))
    assert len(expected.differences(state_with(site(size=2, tries={"a": 2})))) == count


@pytest.mark.parametrize("mask", ["", "site/", "site:", "status.a b", "status[", 3])
def test_an_invalid_mask_is_rejected(mask: Any):
    with pytest.raises(ValueError, match="expected KIND/NAME, KIND/NAME:FIELD or FIELD"):
        Masks([mask])


def test_references_that_end_with_different_objects_are_rejected(play: Play):
    references = [play(config_map()), play()]
    with pytest.raises(ReferencesDisagreeError, match='end with 1, 0 of configmap/c; .* the mask "configmap/c"'):
        ExpectedState(references)
    ExpectedState(references, Masks(["configmap/c"]))
