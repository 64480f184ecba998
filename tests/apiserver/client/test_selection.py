"""The index between label selectors and objects, compared with a plain scan."""

from __future__ import annotations

from random import Random

import pytest

from apiserver.client import Informer, Object, key_of
from apiserver.client.selection import SelectorIndex, find_selected, index_labels
from apiserver.objects.meta import NOTHING, LabelSelector, parse_label_selector
from tests.helpers import builders
from tests.helpers.call_counter import calls_of

LABEL_NAMES = ("a", "b", "a/b")
REQUIREMENTS = ("{}=1", "{}=", "{}!=1", "{} in (1,2)", "{} in (2,2)", "{} notin (1,2)", "{}", "!{}", "{}>1")


def read_selector(group: Object) -> LabelSelector:
    return NOTHING if group["selector"] is None else parse_label_selector(group["selector"])


def selects(group: Object, pod: Object) -> bool:
    if group["metadata"]["namespace"] != pod["metadata"]["namespace"]:
        return False
    return read_selector(group).matches(pod["metadata"]["labels"])


def draw_object(random: Random, version: int) -> Object:
    """Draws an object with labels and a selector. Keys repeat, sometimes with another UID."""
    labels = {name: random.choice(["", "1", "2"]) for name in random.sample(LABEL_NAMES, random.randrange(4))}
    names = random.choices(LABEL_NAMES, k=random.randrange(3))
    selector = ",".join(random.choice(REQUIREMENTS).format(name) for name in names)
    metadata = {
        "namespace": random.choice("ab"),
        "name": random.choice("wxyz"),
        "uid": random.choice("1112"),
        "resourceVersion": str(version),
        "labels": labels or None,
    }
    return {"metadata": metadata, "selector": selector if random.random() < 0.9 else None}


@pytest.mark.parametrize("seed", range(3))
async def test_both_directions_equal_a_scan_after_each_change(client, seed):
    random = Random(seed)
    pods, groups, selectors = Informer(client, "pods"), Informer(client, "services"), SelectorIndex()
    index_labels(pods)
    selectors.follow(groups, read_selector)
    for version in range(150):
        event_type = "DELETED" if random.random() < 0.2 else "MODIFIED"
        random.choice([pods, groups]).apply(event_type, draw_object(random, version))
        for group in groups.list():
            found = find_selected(pods, group["metadata"]["namespace"], read_selector(group))
            scanned = [pod for pod in pods.list() if selects(group, pod)]
            assert sorted(found, key=key_of) == sorted(scanned, key=key_of)
        for pod in pods.list():
            assert selectors.find_selecting(pod) == [key_of(group) for group in groups.list() if selects(group, pod)]


@pytest.mark.parametrize(
    "expression", ["instance=shop,name={},tier=web", "instance,name in ({0},{0}-canary)", "tier,{}"]
)
async def test_a_search_does_not_visit_applications_that_share_some_labels(client, expression):
    def count_calls(applications: int) -> int:
        pods, selectors = Informer(client, "pods"), SelectorIndex()
        index_labels(pods)
        for number in range(applications):
            name = f"web-{number}"
            pod = builders.pod(name, metadata={"labels": {"instance": "shop", "name": name, "tier": "web", name: ""}})
            selector = parse_label_selector(expression.format(name))
            pods.apply("ADDED", pod)
            selectors.set(key_of(pod), selector)
        return len(calls_of(lambda: (find_selected(pods, "default", selector), selectors.find_selecting(pod))))

    assert count_calls(50) == count_calls(5)
