"""Lists and watches with a generated field selector agree with a plain filter, while the objects change.

The plain filter reads the objects of a list or a watch without a selector. The server may keep almost nothing decoded, so its
selectors read the stored bytes, or the values that earlier selectors have left.
"""

from __future__ import annotations

import json
from random import Random
from typing import Any, NamedTuple
from urllib.parse import quote

import pytest

from apiserver.server.storage import stored as stored_module
from tests.apiserver.server.http.conftest import Http, Watch
from tests.helpers.repetitions import divide_seeds

Object = dict[str, Any]
NAMES = ("a", "b", "c", "d")
LONG = "x" * (stored_module.MAX_KEPT_CHARS + 1)
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


class Kind(NamedTuple):
    """What the generator needs to know about a kind.

    Attributes:
        path: The path under which the objects are written.
        read_path: The path under which they are listed and watched.
        template: A valid object, without its metadata.
        fields: The values of each selectable field. The label of the field is also its path; "" means that it is absent.
        renamed: The label of each field that has another name under `read_path`.
    """

    path: str
    read_path: str
    template: Object
    fields: dict[str, tuple[str, ...]]
    renamed: dict[str, str] = {}


PODS = "/api/v1/namespaces/default/pods"
EVENTS = "/api/v1/namespaces/default/events"
THINGS = "/apis/example.com/%s/namespaces/default/things"
EVENT_FIELDS = {"reason": ("", "Pulled", LONG), "type": ("Normal", "Warning"), "involvedObject.name": ("", "p", "q")}
THING_FIELDS = {"spec.color": ("red", "blue", LONG), "spec.size": ("", "s", "m"), "status.state": ("", "up")}
THING = {"apiVersion": "example.com/v1", "kind": "Thing"}
KINDS = {
    "pods": Kind(
        PODS,
        PODS,
        {"spec": {"containers": [{"name": "app", "image": "app", "args": [',"status":{"phase":"Failed"}}']}]}},
        {
            "spec.nodeName": ("", "n1", "n2"),
            "spec.restartPolicy": ("Always", "Never"),
            "status.phase": ("Pending", "Running", "Unknown"),
        },
    ),
    "events": Kind(EVENTS, EVENTS, {"involvedObject": {"namespace": "default"}}, EVENT_FIELDS),
    "events in their own group": Kind(
        EVENTS,
        "/apis/events.k8s.io/v1/namespaces/default/events",
        {"involvedObject": {"namespace": "default"}},
        EVENT_FIELDS,
        {"involvedObject.name": "regarding.name"},
    ),
    "custom resources": Kind(THINGS % "v1", THINGS % "v1", THING, THING_FIELDS),
    "custom resources in another version": Kind(THINGS % "v1", THINGS % "v2", THING, THING_FIELDS),
}


def build_crd(default_size: str) -> Object:
    """Returns a CRD with two equal versions. `spec.size` has no default if `default_size` is empty."""
    string = {"type": "string"}
    size = {**string, "default": default_size} if default_size else string
    spec = {"type": "object", "properties": {"color": string, "size": size}}
    status = {"type": "object", "properties": {"state": string}}
    version = {
        "served": True,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}},
        "selectableFields": [{"jsonPath": f".{field}"} for field in THING_FIELDS],
    }
    versions = [{**version, "name": "v1", "storage": True}, {**version, "name": "v2", "storage": False}]
    names = {"plural": "things", "kind": "Thing"}
    spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions}
    return {"metadata": {"name": "things.example.com"}, "spec": spec}


async def call(http: Http, method: str, path: str, body: Object | None = None) -> Object:
    media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    status, response, _ = await http.call(method, path, body, Content_Type=media_type)
    assert status < 300, response["message"]
    return response


def read(obj: Any, field: str) -> str:
    for step in field.split("."):
        obj = obj.get(step) or {}
    return obj or ""


def with_values(obj: Object, values: dict[str, str]) -> Object:
    """Returns a copy with these fields. In a merge patch, None removes a field."""
    obj = json.loads(json.dumps(obj))
    for field, value in values.items():
        *parents, last = field.split(".")
        target = obj
        for parent in parents:
            target = target.setdefault(parent, {})
        target[last] = value or None
    return obj


class Selector(NamedTuple):
    """A field selector, as triples of a field, an operator and a value."""

    terms: list[tuple[str, str, str]]

    def matches(self, obj: Object | None) -> bool:
        if obj is None:
            return False
        return all((read(obj, field) == value) == (operator != "!=") for field, operator, value in self.terms)

    @property
    def query(self) -> str:
        return "fieldSelector=" + quote(",".join("".join(term) for term in self.terms))


class History:
    """Changes and lists the objects of one kind, and generates selectors for them."""

    def __init__(self, http: Http, kind: Kind, dice: Random) -> None:
        self.http = http
        self.kind = kind
        self.dice = dice
        self.names: set[str] = set()

    def choose_values(self) -> dict[str, str]:
        return {field: self.dice.choice(values) for field, values in self.kind.fields.items()}

    def choose_selector(self, name: str, values: dict[str, str]) -> Selector:
        """Returns a selector that matches an object with this name and these values."""
        actual = {**values, "metadata.name": name, "metadata.namespace": "default"}
        possible = {**self.kind.fields, "metadata.name": NAMES, "metadata.namespace": ("default", "other")}
        terms = []
        for field in self.dice.choices(list(possible), k=self.dice.choice((1, 1, 2, 3))):
            value = self.dice.choice(possible[field])
            operator = self.dice.choice(("=", "==")) if value == actual[field] else "!="
            terms.append((self.kind.renamed.get(field, field), operator, value))
        return Selector(terms)

    async def create(self, name: str, values: dict[str, str]) -> None:
        obj = with_values({**self.kind.template, "metadata": {"name": name}}, values)
        await call(self.http, "POST", self.kind.path, obj)
        self.names.add(name)
        if self.kind.path == PODS:  # the status of a new pod is ignored
            await self.patch(name, values)

    async def patch(self, name: str, values: dict[str, str]) -> None:
        subresource = "/status" if self.kind.path == PODS else ""
        await call(self.http, "PATCH", f"{self.kind.path}/{name}{subresource}", with_values({}, values))

    async def change(self) -> None:
        name = self.dice.choice(NAMES)
        if name not in self.names:
            await self.create(name, self.choose_values())
        elif self.dice.random() < 0.7:
            await self.patch(name, self.choose_values())
        else:
            await call(self.http, "DELETE", f"{self.kind.path}/{name}?gracePeriodSeconds=0")
            self.names.remove(name)

    async def list(self, query: str, limit: int = 0) -> list[Object]:
        """Returns the items of all pages. An object changes between two pages, which they must not show."""
        page = await call(self.http, "GET", f"{self.kind.read_path}?{query}&limit={limit}")
        items = page["items"]
        while token := page["metadata"].get("continue"):
            await self.change()
            page = await call(self.http, "GET", f"{self.kind.read_path}?{query}&limit={limit}&continue={token}")
            items += page["items"]
        return items


def filter_events(events: list[Object], selector: Selector, after: int) -> list[tuple[str, str, str]]:
    """Returns the type, the name and the resourceVersion of each event that a watch from a revision must get."""
    expected = []
    objects: dict[str, Object | None] = {}
    for event in events:
        _, name, version = summarize(event)
        matched = selector.matches(objects.get(name))
        objects[name] = None if event["type"] == "DELETED" else event["object"]
        matches = selector.matches(objects[name])
        if int(version) <= after:
            continue
        if matched and matches:
            expected.append(("MODIFIED", name, version))
        elif matches:
            expected.append(("ADDED", name, version))
        elif matched:
            expected.append(("DELETED", name, version))
    return expected


def summarize(event: Object) -> tuple[str, str, str]:
    metadata = event["object"]["metadata"]
    return event["type"], metadata["name"], metadata["resourceVersion"]


@pytest.fixture(autouse=True)
def _keep_nothing_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored_module, "MAX_DECODED", 1)
    monkeypatch.setattr(stored_module, "MAX_RECENT", 1)


@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=40))
@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
async def test_lists_and_watches_agree_with_a_plain_filter(http: Http, kind: Kind, seed: int):
    dice = Random(seed)
    await install(http, default_size="")
    history = History(http, kind, dice)
    revisions = [int((await call(http, "GET", kind.read_path))["metadata"]["resourceVersion"])]
    unfiltered = await http.watch(f"resourceVersion={revisions[0]}", kind.read_path)

    # Each watch gets a last object that it selects. Once it has delivered that object, it has delivered all earlier events.
    watches: list[tuple[Watch, Selector, int]] = []
    last_objects: dict[str, dict[str, str]] = {}
    for number in range(30):
        await history.change()
        everything = await call(http, "GET", kind.read_path)
        revisions.append(int(everything["metadata"]["resourceVersion"]))
        selector = history.choose_selector(dice.choice(NAMES), history.choose_values())
        selected = await history.list(selector.query, limit=dice.choice((0, 0, 1)))
        assert selected == [obj for obj in everything["items"] if selector.matches(obj)], selector
        if number % 3 == 0:
            values = last_objects[f"last{number}"] = history.choose_values()
            selector = history.choose_selector(f"last{number}", values)
            after = dice.choice(revisions)
            watch = await http.watch(f"resourceVersion={after}&{selector.query}", kind.read_path)
            watches.append((watch, selector, after))
    for name, values in last_objects.items():
        await history.create(name, values)
    await history.create("the-end", history.choose_values())

    events = []
    while summarize(event := await unfiltered.next())[1] != "the-end":
        events.append(event)
    unfiltered.close()
    for watch, selector, after in watches:
        expected = filter_events(events, selector, after)
        assert expected
        assert [summarize(await watch.next()) for _ in expected] == expected, selector
        watch.close()


async def install(http: Http, default_size: str) -> None:
    """Creates or changes the CRD, and returns when the server uses it."""
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", **build_crd(default_size)}
    path = f"{CRDS}/things.example.com?fieldManager=test"
    status, response, _ = await http.call("PATCH", path, crd, Content_Type="application/apply-patch+yaml")
    assert status < 300, response["message"]
    probe = {"apiVersion": "example.com/v2", "kind": "Thing", "metadata": {"name": "probe"}, "spec": {}}
    for _ in range(1000):
        status, response, _ = await http.call("POST", THINGS % "v2" + "?dryRun=All", probe)
        if status == 201 and response["spec"].get("size", "") == default_size:
            return
    raise AssertionError(f"the server does not use the CRD: {response}")


async def test_an_unchanged_object_is_selected_by_the_new_default_of_its_crd(http: Http):
    await install(http, default_size="")
    await call(http, "POST", THINGS % "v1", {**THING, "metadata": {"name": "a"}, "spec": {}})
    for size, other_size in ("s", "m"), ("m", "s"):
        await install(http, size)
        counts = {f"spec.size={size}": 1, f"spec.size!={size}": 0, f"spec.size={other_size}": 0}
        for selector, count in counts.items():
            page = await call(http, "GET", THINGS % "v2" + "?fieldSelector=" + quote(selector))
            assert len(page["items"]) == count, selector
