"""The API for plugin authors: it is complete, and mistakes in a plugin are reported instead of ignored."""

from __future__ import annotations

import inspect
import json
from collections.abc import Iterator
from typing import Any, Protocol, get_args, get_type_hints

import pytest

from apiserver import scheduler
from apiserver.scheduler import SUCCESS, FilterPlugin, PluginError, SchedulerConfig, check_config, simulate
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.runtime.plugin_checks import find_problems
from tests.apiserver.scheduler.conftest import add_node, pod_with_cpu, unscheduled_because

NODE = {"metadata": {"name": "a"}, "status": {"allocatable": {"cpu": "4", "memory": "4Gi", "pods": "10"}}}


def succeed(*_: object) -> Any:
    return SUCCESS


async def succeed_later(*_: object) -> Any:
    return SUCCESS


def config_with(**methods: object) -> SchedulerConfig:
    return SchedulerConfig(plugins=[type("Mine", (), {"name": "Mine", **methods})])


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("prefilter", "pre_filter"),
        ("PreFilter", "pre_filter"),
        ("postBind", "post_bind"),
        ("fliter", "filter"),
        ("socre", "score"),
        ("un_reserve", "unreserve"),
        ("normalize_score", "normalize_scores"),
        ("less", "sort_key"),
    ],
)
def test_a_near_miss_is_rejected_even_beside_an_extension_point(written: str, meant: str):
    with pytest.raises(PluginError, match=f"plugin Mine has a method '{written}'.* did you mean '{meant}'"):
        check_config(config_with(permit=succeed, **{written: succeed}))


@pytest.mark.parametrize("helper", ["_prefilter", "store", "find", "filters", "observe", "reset"])
def test_helper_methods_are_accepted(helper: str):
    check_config(config_with(filter=succeed, **{helper: succeed}))


@pytest.mark.parametrize(
    ("methods", "message"),
    [
        ({"sign": succeed, "close": succeed_later}, "implements no extension point"),
        ({"filter": succeed_later}, "async method 'filter', which must be synchronous"),
        ({"track": succeed}, "'track', which is never called without 'sign'"),
        ({"sign": succeed, "pre_score": succeed}, "'pre_score', which is never called together with 'sign'"),
        ({"filter": succeed, "normalize_scores": succeed}, "never called without 'score'"),
    ],
)
def test_methods_that_cannot_work_are_rejected(methods: dict[str, object], message: str):
    with pytest.raises(PluginError, match=message):
        check_config(config_with(**methods))


def test_a_subclass_of_a_protocol_must_implement_it():
    class Incomplete(FilterPlugin):
        name = "Incomplete"

    with pytest.raises(PluginError, match="abstract method '?filter"):
        check_config(SchedulerConfig(plugins=[Incomplete]))


@pytest.mark.usefixtures("default_version")
def test_built_in_plugins_pass_the_same_checks():
    assert [problem for plugin, _ in default_plugins(None) for problem in find_problems(plugin)] == []


def parse_nothing(*_: object) -> Any:
    return json.loads("")


async def parse_nothing_later(*_: object) -> Any:
    return json.loads("")


@pytest.mark.parametrize(("point", "method"), [("filter", parse_nothing), ("pre_bind", parse_nothing_later)])
@pytest.mark.logs_errors("plugin Mine: parse_nothing_later")
async def test_an_exception_names_the_line_in_the_plugin(api, client, run, eventually, point: str, method: Any):
    await add_node(client, "a")
    run(config=config_with(**{point: method}))
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: unscheduled_because(api, "p"))
    assert unscheduled_because(api, "p").startswith("plugin Mine: JSONDecodeError: ")
    assert unscheduled_because(api, "p").endswith(f"({__file__}:{method.__code__.co_firstlineno + 1})")


@pytest.mark.parametrize("more", [{}, {"sign": lambda *_: None}], ids=["uncached", "cached"])
def test_a_float_score_is_reported_as_such(more: dict[str, object]):
    (placement,) = simulate([NODE], [pod_with_cpu("p")], config_with(score=lambda *_: 50.0, **more))
    assert placement.why == "plugin Mine: score 50.0 of node a is a float, but must be an int"


def classes_in(hint: object) -> Iterator[type]:
    if isinstance(hint, type):
        yield hint
    for argument in get_args(hint):
        yield from classes_in(argument)


def test_every_type_in_a_method_of_a_plugin_is_public():
    public = [getattr(scheduler, name) for name in scheduler.__all__]
    protocols = [each for each in public if Protocol in getattr(each, "__bases__", ())]
    methods = [method for each in protocols for _, method in inspect.getmembers(each, inspect.isfunction)]
    used = {found for method in methods for hint in get_type_hints(method).values() for found in classes_in(hint)}
    ours = [each for each in used if each.__module__.startswith("apiserver.")]
    assert scheduler.PodInfo in ours
    assert [each for each in ours if each not in public] == []
