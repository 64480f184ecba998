"""An argument of the wrong type raises TypeError in both packages. It is never ignored, or taken for something else."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from apiserver import AccessConfig, ApiServerConfig, AsyncLocalCluster, LocalCluster
from apiserver.features import find_features, using_features
from apiserver.scheduler import PluginError, ProfileConfig, SchedulerConfig, check_config
from apiserver.scheduler.profile_builder import build_profiles
from apiserver.scheduler.runtime.plugin_checks import ATTRIBUTES, METHODS, PROMISES
from kvcluster import AsyncCluster, Cluster, ProcessCluster, PutOp, RemoteClient, Session, TlsFiles, connect
from kvcluster.support.configuration.argument_types import check_types, checked
from kvcluster.support.configuration.arguments import list_arguments
from tests.helpers.call_counter import calls_of

MISTAKES = {
    "LocalCluster(nodes=True)": "nodes True: expected a whole number",
    "LocalCluster(tls='false')": "tls 'false': expected true or false",
    "LocalCluster(seed='1')": "seed '1': expected a whole number or None",
    "LocalCluster(controllers='job')": "controllers 'job': expected a list or None",
    "LocalCluster(etcd_servers='http://a')": "etcd_servers 'http://a': expected a list",
    "LocalCluster(feature_gates={'A': 'false'})": "feature_gates['A'] 'false': expected true or false",
    "LocalCluster(access=AccessConfig(authorization_modes='RBAC'))": "access.authorization_modes 'RBAC': expected a list",
    "LocalCluster(scheduler=SchedulerConfig(profiles=(ProfileConfig(disabled='ImageLocality'),)))": (
        "config.profiles[0].disabled 'ImageLocality': expected a list"
    ),
    "Cluster(members=True)": "members True: expected a whole number",
    "ProcessCluster(serve_args='--debug')": "serve_args '--debug': expected a list",
    "ProcessCluster(client_urls=['http://a'])": "client_urls[0] 'http://a': expected a list",
    "kube.kubeconfig('alice', groups='admins')": "groups 'admins': expected a list",
    "kube.advance(True)": "seconds True: expected a number or timedelta",
    "kube.get('pod/web', namespace=7)": "namespace 7: expected a string",
    "kube.list('pods', label_selector={'app': 'web'})": (
        "label_selector {'app': 'web'}: expected a string or None, as in label_selector=\"app=web\""
    ),
    "kube.fail(name=b'web')": "name b'web': expected a string",
    "kube.fail(optional='no')": "optional 'no': expected true or false",
    "kube.hold_events(after={'nth': True})": "after['nth'] True: expected a whole number",
    "kube.requests.count(verb=['get'])": "verb ['get']: expected a string",
    "etcd.put('a', 1)": "value 1: expected a string or bytes",
    "etcd.delay('m0')": "seconds 'm0': expected a number; these arguments need their names: "
    "method=, prefix=, member=, client=, user=, optional=, nth=, times=, probability=",
    "etcd.member(0).delay('1')": "seconds '1': expected a number",
    "etcd.expire(True)": "lease True: expected a whole number or a string or bytes",
    "etcd.partition(b'm0')": "groups b'm0': expected a whole number or a string or AnyMemberHandle or a list",
    "etcd.add_member(learner='no')": "learner 'no': expected true or false",
}
NAMES = {
    value.__name__: value
    for value in (LocalCluster, AccessConfig, SchedulerConfig, ProfileConfig, Cluster, ProcessCluster)
}


@pytest.fixture(scope="module")
def clusters() -> Iterator[dict[str, Any]]:
    with LocalCluster(nodes=0) as kube, Cluster() as etcd:
        yield {"kube": kube, "etcd": etcd}


@pytest.mark.parametrize("call", MISTAKES)
def test_the_message_names_the_argument_and_its_type(clusters: dict[str, Any], call: str):
    with pytest.raises(TypeError) as caught:
        eval(call, NAMES | clusters)
    assert str(caught.value) == MISTAKES[call]


def test_no_simple_argument_of_a_cluster_accepts_another_type(clusters: dict[str, Any]):
    wrong = {str: 7, int: True, float: "7", bool: "false"}
    tried = 0
    for receiver in (*clusters.values(), clusters["etcd"].member(0)):
        methods = inspect.getmembers(type(receiver), inspect.isfunction)
        for name, method in methods:
            if name.startswith("_") or name in ("explore", "run_operator"):  # these two have messages of their own
                continue
            for argument, hint in list_arguments(method).items():
                if hint in wrong:
                    tried += 1
                    with pytest.raises(TypeError, match=f"^{argument} .*: expected"):
                        getattr(receiver, name)(**{argument: wrong[hint]})
    assert tried > 100


@pytest.mark.parametrize(
    "argument", [{"members": 3}, {"store_port": 0}, {"socket_dir": "."}, {"snapshot": "a"}, {"tune_gc": True}]
)
def test_no_setting_of_the_embedded_store_is_accepted_with_an_external_one(argument: dict[str, Any]):
    with pytest.raises(ValueError, match=f"{next(iter(argument))} .* has no effect with etcd_servers"):
        LocalCluster(etcd_servers=["http://127.0.0.1:1"], **argument)


def test_a_field_of_server_is_not_overwritten_by_the_default_of_an_argument():
    with LocalCluster(nodes=0, server=ApiServerConfig(access=AccessConfig(tls=True))) as kube:
        assert kube.url.startswith("https://")
    with pytest.raises(ValueError, match="port and server.port differ"):
        LocalCluster(port=1, server=ApiServerConfig(port=2))


def test_authorization_does_not_replace_other_modes():
    LocalCluster(authorization="RBAC", access=AccessConfig(authorization_modes=("RBAC",)))
    with pytest.raises(ValueError, match="version and server.version differ"):
        LocalCluster(version="1.37", server=ApiServerConfig(version="1.34"))
    with pytest.raises(ValueError, match="authorization and access.authorization_modes differ"):
        LocalCluster(authorization="RBAC", access=AccessConfig(authorization_modes=("AlwaysDeny",)))


def test_the_number_of_nodes_is_not_negative():
    with pytest.raises(ValueError, match="nodes must be at least 0, not -1"):
        LocalCluster(nodes=-1)


@pytest.mark.parametrize(
    "fields",
    [
        {"disabled": ("Nope",)},
        {"args": {"Nope": {}}},
        {"disabled_at": (("filter", "Nope"),)},
        {"disabled_at": (("Nope", "*"),)},
    ],
)
def test_a_profile_names_only_what_exists(fields: dict[str, Any]):
    with pytest.raises(PluginError, match="Nope is unknown; there are: "):
        check_config(SchedulerConfig((ProfileConfig(**fields),)))


def check_plugin(**attributes: Any) -> None:
    plugin = type("Mine", (), {"name": "Mine", "score": lambda *_: 0, **attributes})
    check_config(SchedulerConfig(plugins=[plugin]))


def test_no_attribute_of_a_plugin_accepts_a_string_or_a_misspelled_name():
    for name in (*ATTRIBUTES, *METHODS.keys() - PROMISES):  # a plugin may keep data under a name such as `reads`
        with pytest.raises(PluginError, match=f"Mine has .*{name}"):
            check_plugin(**{name: "Node/Add"})
    for name in ATTRIBUTES:
        with pytest.raises(PluginError, match=f"did you mean '{name}'"):
            check_plugin(**{name[:-1]: 1})


def test_a_queueing_hint_needs_an_event_for_which_it_is_called():
    check_plugin(events=["configmaps/Add", "v1/secrets/Add", "example.com/v1/sites/Add"], queueing_hint=lambda *_: True)
    with pytest.raises(PluginError, match="'queueing_hint', which is never called for the events of nodes and pods"):
        check_plugin(events=["Node/Add"], queueing_hint=lambda *_: True)


def test_a_profile_has_args_only_for_plugins_that_get_them():
    with pytest.raises(PluginError, match="the args of ImageLocality would be ignored"):
        check_config(SchedulerConfig((ProfileConfig(args={"ImageLocality": {"weight": 2}}),)))
    disabled = ProfileConfig(disabled=("NodeResourcesFit",), args={"NodeResourcesFit": {"ignored_resources": ["a/b"]}})
    with pytest.raises(PluginError, match="the args of NodeResourcesFit would be ignored"):
        check_config(SchedulerConfig((disabled,)))


def test_a_plugin_waits_only_for_events_that_can_happen():
    for event in (
        "Node/Added",
        "NodeAdd",
        "Nodes/Add",
        "Pod/UpdateTaint",
        "storageclasses",
        "storageclasses/Add",
        "apps/deployments/Add",
    ):
        with pytest.raises(PluginError, match=f"the event '{event}', which never happens"):
            check_plugin(events=["Node/Add", event])
    with using_features(find_features("1.37")):
        profile = build_profiles(SchedulerConfig(), None)["default-scheduler"]
    for built_in, _ in profile.plugins:
        check_plugin(events=getattr(built_in, "events", ["*"]))


async def test_the_clients_reject_what_they_would_misread():
    async with AsyncCluster(port=0) as cluster, await connect(cluster.urls[0]) as remote:
        for client in (remote, cluster.client()):
            for call in (
                "client.get('a')",  # it would not find the key b"a"
                "client.get(b'a', serializable='no')",
                "client.put(b'a', None)",
                "client.put(b'a', b'', lease='')",
                "client.delete_if(b'a', mod_revision=None)",
                "client.watch('a')",
                "client.watch(b'a', start_revision='1')",
                "client.member_add('http://a:2380')",
            ):
                with pytest.raises(TypeError):
                    await eval(call, {"client": client})
        with pytest.raises(TypeError, match="lease"):
            Session(remote, lease=await remote.grant(5))  # type: ignore[arg-type]
        with pytest.raises(TypeError, match="tls.cipher_suites"):
            await cluster.listen(tls=TlsFiles(cipher_suites="A"))  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="nodes '3'"):
        AsyncLocalCluster(nodes="3")  # type: ignore[arg-type]


def test_whatever_serves_the_purpose_passes():
    @checked
    def function(names: list[str], seconds: float, file: Path | None = None, *more: int, **options: Any) -> list[str]:
        return list(names)

    names: Any
    for names in (("a",), {"a"}, iter("a"), {"a": 1}.keys()):
        assert function(names, 1, Path(), 1, 2, anything=b"") == ["a"]
    check_types(function, (), {"unknown": 1})


def test_the_elements_of_a_long_list_are_checked_with_few_calls():
    def check(*ops):
        check_types(RemoteClient.txn, (), {"success": ops})

    puts = [PutOp(b"key", b"value")] * 100
    check(*puts)
    assert len(calls_of(lambda: check(*puts))) < 5 * len(puts)
    with pytest.raises(TypeError, match=r"success\[100\]\.lease True: expected a whole number"):
        check(*puts, PutOp(b"key", b"value", lease=True))


@checked
def first[T](items: list[T]) -> T:
    return items[0]


class Stack[T]:
    @checked
    def top(self, items: list[T]) -> T:
        return items[-1]


@pytest.mark.parametrize("function", [first, Stack().top], ids=["function", "method"])
def test_an_annotation_with_a_type_parameter_is_checked(function):
    assert function(["admins"]) == "admins"
    with pytest.raises(TypeError, match="items 'admins': expected a list"):
        function("admins")
