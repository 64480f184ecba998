"""The reader of users' YAML and JSON files. The expected values are those of kubectl 1.34."""

from __future__ import annotations

import json

import pytest
import yaml
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from apiserver.objects.meta import encode_yaml
from apiserver.objects.meta.yaml_writer import _Dumper
from kvcluster.support.encoding import yaml_reader
from kvcluster.support.encoding.document_files import read_documents, read_first_document, read_only_document
from kvcluster.support.encoding.documents import DocumentError

ANCHORS = "base: &base {level: info}\nloud: &loud {level: debug}\n"
BOMB = "a0: &a0 [x, x, x, x]\n" + "".join(f"a{n}: &a{n} [{f'*a{n - 1}, ' * 9}]\n" for n in range(1, 10))


def read(text: str | bytes) -> list:
    return [document.value for document in read_documents(text.encode() if isinstance(text, str) else text)]


LOOKALIKES = [
    "y",
    "n",
    "~",
    "",
    "010",
    "1e3",
    "1_0",
    "12:30",
    "2024-01-15",
    "=",
    "<<",
    "---",
    "a\n",
    "\\/",
    "\\'",
    "🚀",
]
strings = st.sampled_from(LOOKALIKES) | st.text(st.characters(codec="utf-8"), max_size=6)
numbers = st.integers(-(2**63), 2**63 - 1) | st.floats(allow_nan=False, allow_infinity=False)
values = st.recursive(
    st.none() | st.booleans() | numbers | strings,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(strings, inner, max_size=3),
    max_leaves=6,
)
STYLES = [
    lambda objects: "---\n".join(encode_yaml(obj).decode() for obj in objects),
    lambda objects: "".join("---\n" + yaml.dump(obj, Dumper=_Dumper, indent=4, width=20) for obj in objects),
    lambda objects: "--- # next\n".join(yaml.dump(obj, Dumper=_Dumper, default_flow_style=True) for obj in objects),
    lambda objects: "\n".join(map(json.dumps, objects)),
    lambda objects: "".join(json.dumps(obj, indent="\t", ensure_ascii=False) for obj in objects),
]


@pytest.mark.parametrize("examples", [15, pytest.param(300, marks=pytest.mark.integration)])
def test_objects_are_read_back_equal_in_every_style(examples):
    @seed(1)
    @settings(max_examples=examples)
    @given(st.lists(st.dictionaries(strings, values, min_size=1, max_size=3), min_size=1, max_size=3))
    def check(objects):
        for write in STYLES:
            text = write(objects)
            for content in (text.encode(), text.encode("utf-16"), text.replace("\n", "\r\n").encode("utf-8-sig")):
                assert read(content) == objects

    check()


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("v: |\n  one\n  two", "one\ntwo\n"),
        ("v: |-\n  one", "one"),
        (ANCHORS + "v: {<<: *base, level: own}", {"level": "own"}),
        (ANCHORS + "v: {level: own, <<: *base}", {"level": "info"}),
        (ANCHORS + "v: {<<: [*base, *loud]}", {"level": "info"}),
        (ANCHORS + "v: {<<: *base, <<: *loud}", {"level": "debug"}),
        ("v: {1: a, on: b, 1.10: c, 1e7: d}", {"1": "a", "true": "b", "1.1": "c", "1e+07": "d"}),
        (r"""v: ["it\'s", 'a\', a\/b, "\\/"]""", ["it's", "a\\", "a\\/b", "\\/"]),
        (r'{"v": ["\ud83d\ude80", "\ud83d", "\/", 1e3]}', ["🚀", "\ufffd", "/", 1000]),
        ("{v: [n, 2024-20-01, =]}", [False, "2024-20-01", "="]),
        ('{"v": 1}\n---\n\ufeff{"v": 2}', 2),
    ],
)
def test_values_are_those_of_kubectl(text, value):
    assert read(text)[-1]["v"] == value


def test_aliases_become_copies():
    [value] = read("a: &a [1]\nb: *a")
    value["a"].append(2)
    assert value["b"] == [1]


def test_json_has_lines_and_duplicate_keys():
    first, second = read_documents(b'{"a": "{"}\n\n{"items": [\n{"b": 1},\n{"b": 1,\n"b": 2}]}')
    assert (first.line, second.line, second.item_lines) == (1, 3, [4, 5])
    assert [duplicate.describe() for duplicate in second.duplicates] == [
        'duplicate key "b" in line 6: its first value is lost'
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a: 1\n---\nb: 'hunter2\n", "line 4: not YAML: found unexpected end of stream"),
        ("a: 1\nb: *hunter2", "line 2: unknown anchor"),
        ("a: &hunter2 1\n---\nb: *hunter2", "line 3: unknown anchor"),
        ("a:\n\tb: hunter2", "indent with spaces, not with tabs"),
        ("```yaml\na: hunter2\n```", "remove the lines with three backticks"),
        ("a:\xa0hunter2\nb: 1", "has a no-break space"),
        ("a: [!hunter2, b]", "line 1: a string that starts with '!' needs quotes"),
        ("a: !!int hunter2", "line 1: cannot decode the value as a !!int"),
        ("a: 1\nb: hunter2\x01", "line 2: not YAML: control characters are not allowed"),
        ("a: 1\nb: hunter2é".encode("latin-1"), "line 2: the text is not valid UTF-8"),
        ("a: 1\n--- {b: hunter2}", "line 2: invalid document separator"),
        ('{"a": 1}\n{"a": 2}\n{"a": hunter2}', "line 3: not JSON: Expecting value"),
        ('{"a": 1e999}', "line 1: the document has a number that is too large"),
        ("a: " + "[" * 2000, "line 1: exceeded max depth: the limit is 200"),
        ('{"a": ' + "[" * 200 + "]" * 200 + "}", "line 1: exceeded max depth: the limit is 200"),
        ('{"a": ' + "[" * 100_000, "line 1: exceeded max depth: the limit is 200"),
        (BOMB, "excessive aliasing: at most, aliases may provide 99%"),
        (f"a: &a {'x' * 100_000}\nb: [{'*a, ' * 700}]", "aliases may add 64,000,000 characters"),
    ],
    ids=lambda value: repr(value[:30]),
)
def test_an_error_names_the_line_and_the_cause_but_no_value(text, message):
    with pytest.raises(DocumentError) as caught:
        read(text)
    assert message in str(caught.value) and "hunter2" not in str(caught.value)


def test_the_limit_on_aliases_is_for_the_whole_file(monkeypatch):
    monkeypatch.setattr(yaml_reader, "MAX_ALIASED_VALUES", 10)
    document = "a: &a [1, 2, 3]\nb: *a\n---\n"
    assert len(read(document * 2)) == 3
    with pytest.raises(DocumentError, match="line 8: .* aliases may add 10 values"):
        read(document * 3)


@pytest.mark.integration
def test_a_file_may_have_more_values_than_a_request():
    assert len(read("items: [" + "a, " * 260_000 + "]")[0]["items"]) == 260_000


def test_a_configuration_is_its_first_document_without_an_added_newline():
    assert read_first_document(b"a: |\n  b").value == {"a": "b"}
    assert read_first_document("--- {a: 1}\n---\n[".encode("utf-16")).value == {"a": 1}
    assert read_first_document(b"# nothing").value is None


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a: 1\n---\nb: 2", "line 3: expected a single document"),
        ('{"a": 1,\n"a": 2}', 'line 2: key "a" already set'),
        ("a: 1\n<<: {a: 2}", 'line 2: the merge key << overrides the key "a"'),
        ("selector: !canary", "line 1: a string that starts with '!' needs quotes"),
    ],
)
def test_our_own_formats_drop_nothing_silently(text, message):
    with pytest.raises(DocumentError, match=message):
        read_only_document(text.encode())
    assert read_only_document(b"---\na: 1\n---\n").value == {"a": 1}
