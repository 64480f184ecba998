"""Label and field selectors: what they match, and the errors of invalid ones."""

from __future__ import annotations

from contextvars import Context
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.errors import StatusError
from apiserver.objects.meta import (
    EVERYTHING,
    NOTHING,
    label_selector_of,
    parse_field_selector,
    parse_label_selector,
    serialize_label_selector,
)


@pytest.mark.parametrize(
    ("text", "matching", "other"),
    [
        ("", {}, None),
        ("a=b", {"a": "b"}, {"a": "c"}),
        ("a==b", {"a": "b"}, {}),
        ("a!=b", {}, {"a": "b"}),
        ("a=", {"a": ""}, {}),
        ("a in (b, c)", {"a": "c"}, {}),
        ("a in (b,)", {"a": ""}, {"a": "c"}),
        ("a notin (b,c)", {}, {"a": "c"}),
        ("a", {"a": ""}, {}),
        ("!a", {}, {"a": ""}),
        (" a , ! b ", {"a": "1"}, {"a": "1", "b": "2"}),
        ("n>3", {"n": "4"}, {"n": "3"}),
        ("n<3", {"n": "-1"}, {"n": "x"}),
        ("n>3", {"n": "9223372036854775807"}, {"n": "9223372036854775808"}),
        ("n>3", {"n": "+010"}, {"n": "1_0"}),
        ("n>3", {"n": "10"}, {"n": "\u0661\u0660"}),
        ("x.io/a=b,in=in", {"x.io/a": "b", "in": "in"}, {"x.io/a": "b"}),
    ],
)
def test_label_selectors(text: str, matching: dict[str, str], other: dict[str, str] | None):
    selector = parse_label_selector(text)
    assert selector.matches(matching)
    assert other is None or not selector.matches(other)
    assert parse_label_selector(str(selector)) == selector


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a==b==c", "found '==', expected: ',' or 'end of string'"),
        ("a,", "found '', expected: identifier after ','"),
        ("=a", "found '=', expected: !, identifier, or 'end of string'"),
        ("a in b", "unable to parse requirement: found 'b' expected: '('"),
        ("a in (b", "unable to parse requirement: found '', expected: ',' or ')'"),
        ("a b", "unable to parse requirement: found 'b', expected: in, notin, =, ==, !=, gt, lt"),
        ("!!a", "unable to parse requirement: found '!', expected: identifier"),
    ],
)
def test_syntax_errors_of_label_selectors(text: str, message: str):
    with pytest.raises(StatusError) as caught:
        parse_label_selector(text)
    assert (caught.value.code, caught.value.message) == (400, message)


def test_invalid_keys_and_values_are_rejected():
    for text in ("a b=c", "-a=b", "a=-b", "a in (b c)", "n>x", "n>1_0"):
        with pytest.raises(StatusError):
            parse_label_selector(text)


@given(st.text(alphabet="ab=!,()<> in\\x", max_size=20))
def test_any_string_is_parsed_or_a_bad_request(text: str):
    for parse in (parse_label_selector, parse_field_selector):
        try:
            parse(text)
        except StatusError as error:
            assert error.code == 400


KEYS = st.sampled_from(["a", "b", "c"])
VALUES = st.sampled_from(["x", "y", ""])
EXPRESSIONS = st.one_of(
    st.fixed_dictionaries(
        {"key": KEYS, "operator": st.sampled_from(["In", "NotIn"]), "values": st.lists(VALUES, min_size=1)}
    ),
    st.fixed_dictionaries({"key": KEYS, "operator": st.sampled_from(["Exists", "DoesNotExist"])}),
)


def _matches(selector: dict[str, Any], labels: dict[str, str]) -> bool:
    """A simple implementation of LabelSelector."""
    for key, value in selector["matchLabels"].items():
        if labels.get(key) != value:
            return False
    for expression in selector["matchExpressions"]:
        present, value = expression["key"] in labels, labels.get(expression["key"])
        holds = {
            "In": present and value in expression.get("values", []),
            "NotIn": not present or value not in expression.get("values", []),
            "Exists": present,
            "DoesNotExist": not present,
        }[expression["operator"]]
        if not holds:
            return False
    return True


@given(
    st.fixed_dictionaries(
        {"matchLabels": st.dictionaries(KEYS, VALUES), "matchExpressions": st.lists(EXPRESSIONS, max_size=4)}
    ),
    st.dictionaries(KEYS, VALUES),
)
def test_selectors_of_objects_match_like_a_simple_implementation(selector: dict[str, Any], labels: dict[str, str]):
    parsed = label_selector_of(selector)
    assert parsed.matches(labels) == _matches(selector, labels)
    assert parse_label_selector(str(parsed)).matches(labels) == parsed.matches(labels)


def test_missing_selectors_match_nothing_and_empty_ones_everything():
    assert label_selector_of(None) == NOTHING
    assert not NOTHING.matches({})
    assert label_selector_of({}) == EVERYTHING
    assert EVERYTHING.matches({"a": "b"})


def test_invalid_selectors_of_objects_are_rejected():
    for expression in ({"key": "a", "operator": "Is"}, {"key": "a", "operator": "In"},
                       {"key": "a", "operator": "Exists", "values": ["x"]}):  # fmt: skip
        with pytest.raises(StatusError):
            label_selector_of({"matchExpressions": [expression]})


def test_selectors_are_equal_in_any_order():
    """Watches with equal selectors are served together."""
    assert len({parse_label_selector("a=b,c"), parse_label_selector("c,a=b"), parse_label_selector("a==b,c")}) == 1


def test_field_selectors():
    selector = parse_field_selector(r"spec.nodeName=n1,status.phase!=Failed,a=x\,y\=z")
    assert selector.matches({"spec.nodeName": "n1", "status.phase": "Running", "a": "x,y=z"})
    assert not selector.matches({"spec.nodeName": "n1", "status.phase": "Failed", "a": "x,y=z"})
    assert selector.find_exact("spec.nodeName") == "n1"
    assert selector.find_exact("status.phase") is None
    assert parse_field_selector(str(selector)) == selector
    assert parse_field_selector("").is_everything


@pytest.mark.parametrize("text", ["foo", "a=b=c", r"a=\x", "a=b,c"])
def test_invalid_field_selectors_are_rejected(text: str):
    with pytest.raises(StatusError):
        parse_field_selector(text)


def test_unsupported_fields_are_rejected():
    selector = parse_field_selector("spec.foo=x")
    with pytest.raises(StatusError, match="field label not supported: spec.foo"):
        selector.bind({"metadata.name": lambda obj: obj["metadata"]["name"]})


def test_selectors_with_many_values_are_matched_with_few_comparisons():
    class Counted(str):
        __hash__ = str.__hash__
        compared = 0

        def __eq__(self, other: object) -> bool:
            Counted.compared += 1
            return str.__eq__(self, other)

        def __gt__(self, other: str) -> bool:
            Counted.compared += 1
            return str.__gt__(self, other)

    names = [f"v{number}" for number in range(10_000)]
    for operator, expected in (("in", True), ("notin", False)):
        selector = parse_label_selector(f"a {operator} ({','.join(names)})")
        assert all(selector.matches({"a": Counted(name)}) is expected for name in names[::100])
        assert selector.matches({"a": Counted("w")}) is not expected
        assert selector.matches({}) is not expected
    assert Counted.compared < 202 * 20


def test_a_serialized_selector_keeps_expressions_as_sets_after_the_labels_of_their_key():
    expressions = [
        {"key": "c", "operator": "DoesNotExist"},
        {"key": "b", "operator": "In", "values": ["1"]},
        {"key": "a", "operator": "NotIn", "values": ["3", "2"]},
    ]
    selector = {"matchLabels": {"b": "2"}, "matchExpressions": expressions}
    assert serialize_label_selector(selector) == "a notin (2,3),b=2,b in (1),!c"


@pytest.mark.parametrize("parse", [parse_label_selector, parse_field_selector])
def test_only_recent_selectors_are_cached(parse):
    selector = parse("app=web")
    assert parse("app=web") is selector
    for number in range(100):
        parse(f"app=other-{number}")
    assert parse("app=web") is not selector


@pytest.mark.parametrize("text", ["a/b/c=d", "a" * 64, "app=-web"])
def test_an_invalid_label_selector_gets_its_error_outside_of_a_cluster(text: str):
    with pytest.raises(StatusError, match="unable to parse requirement"):
        Context().run(parse_label_selector, text)
