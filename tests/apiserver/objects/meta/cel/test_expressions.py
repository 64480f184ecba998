"""The values of CEL expressions: the language, its macros, and the functions that Kubernetes adds."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.meta.cel import DYN, Budget, CompileError, EvaluationError, compile_expression

SPEC = {"replicas": 3, "image": "docker.io/nginx:1.25", "ports": [80, 443], "labels": {"app": "web", "tier": "front"}}


def evaluate(text: str, **data: Any) -> Any:
    data = data or {"spec": SPEC}
    return compile_expression(text, dict.fromkeys(data, DYN)).evaluate(data, Budget())


LANGUAGE = r"""
1 + 2 * 3 - -4 == 11
7 / 2 == 3
-7 / 2 == -3
-7 % 3 == -1
7.0 / 2.0 > 3
0x1F == 31
1e3 == 1000.0
2u + 3u == 5u
dyn(1) == 1.0
dyn(1) != true
1 < 1.5
'a' + "b" == 'ab'
r'\d' == '\\d'
'\x41\u00e9' == 'Aé'
b'ab' == bytes('ab')
'''two\nlines'''.contains('\n')
spec.replicas > 2 ? 'many' == 'many' : false
1 / 0 == 1 || true
!(false && 1 / 0 == 1)
[1, 2, 3][1] == 2
2 in [1, 2]
'app' in spec.labels
{'a': 1, 'b': 2}.size() == 2
{'a': 1}['a'] == 1
spec == {"replicas": 3} || spec.labels == {"app": "web", "tier": "front"}
has(spec.image)
!has(spec.nothing)
spec.?nothing.more.orValue('x') == 'x'
spec[?'image'].hasValue()
[1, ?optional.none(), ?optional.of(2)] == [1, 2]
{?'a': optional.none()}.size() == 0
optional.of(2).optMap(x, x * 2).value() == 4
type(1) == int
type('a') != int
type([]) == list
size('héllo') == 5
string(b'ab') == 'ab'
int('12') == 12
uint('18446744073709551615') == 18446744073709551615u
uint(1e19) == 10000000000000000000u
b'é\n\xff' == bytes('é\n') + b'\377'
string(1.5) == '1.5'
string(1000000.0) == '1e+06'
string(1234567.8) == '1.2345678e+06'
string(200000.0) == '200000'
string(true) == 'true'
"""

MACROS = r"""
spec.ports.all(p, p > 10)
spec.ports.exists(p, p == 80)
spec.ports.exists_one(p, p == 443)
spec.labels.all(key, spec.labels[key] != '')
spec.ports.filter(p, p > 100) == [443]
spec.ports.map(p, p > 100, p + 1) == [444]
spec.ports.all(i, p, i < p)
spec.ports.exists(i, p, i == 1 && p == 443)
spec.ports.existsOne(i, p, i == 0)
spec.labels.exists(k, v, k == 'app' && v == 'web')
spec.ports.transformList(i, p, p + i) == [80, 444]
spec.ports.transformList(i, p, i > 0, p) == [443]
spec.labels.transformMap(k, v, k == 'app', v + '!') == {'app': 'web!'}
spec.labels.transformMapEntry(k, v, {v: k}) == {'web': 'app', 'front': 'tier'}
[[1, 2], [3]].all(x, x.all(x, x > 0))
[0, 2].exists(x, 4 / x == 2)
"""

STRINGS = r"""
spec.image.startsWith('docker.io/')
spec.image.endsWith('.25')
spec.image.contains('nginx')
'a,b,c'.split(',') == ['a', 'b', 'c']
'a,b,c'.split(',', 2) == ['a', 'b,c']
['a', 'b'].join('-') == 'a-b'
'hello'.replace('l', 'L') == 'heLLo'
'hello'.replace('l', 'L', 1) == 'heLlo'
'hello'.substring(1, 3) == 'el'
'hello'.charAt(1) == 'e'
'hello'.indexOf('l') == 2
'hello'.lastIndexOf('l') == 3
' aB '.trim().lowerAscii() == 'ab'
'aé'.upperAscii() == 'Aé'
'abc 123'.find('[0-9]+') == '123'
'1 2 3'.findAll('[0-9]', 2) == ['1', '2']
'abc'.matches('^a.c$')
'%s is %d, %.2f, %x'.format(['a', 3, 1.5, 255]) == 'a is 3, 1.50, ff'
'%s %s'.format([['a', 'b'], {'b': null}]) == '["a", "b"] {"b":null}'
'%s'.format([[1.5, 1.0 / 0.0]]) == '[1.500000, "+Inf"]'
'%s'.format([{1: [duration('1m')]}]) == '{1:[duration("60s")]}'
strings.quote('a"b') == '"a\\"b"'
"""

KUBERNETES = r"""
quantity('1Gi').isGreaterThan(quantity('1G'))
quantity('500m').add(quantity('1')).compareTo(quantity('1500m')) == 0
quantity('2k').asInteger() == 2000
!quantity('0.5').isInteger()
isQuantity('5')
!isQuantity('five')
quantity('1000m') == quantity('1')
ip('10.1.2.3').family() == 4
ip('::1').isLoopback()
!isIP('300.1.1.1')
ip.isCanonical('::1')
cidr('10.0.0.0/8').containsIP('10.1.1.1')
cidr('10.0.0.0/8').containsCIDR('10.1.0.0/16')
cidr('10.1.0.0/8').masked() == cidr('10.0.0.0/8')
url('https://x.io:81/a?b=1').getHost() == 'x.io:81'
url('https://x.io/a?b=1').getQuery() == {'b': ['1']}
!isURL('x')
!isURL('http://a\nb/')
!isURL('http://a b/')
!isURL('http://a:b/')
url('http://u:p@a:99999/').getPort() == '99999'
url('http://u:p@a/').getPort() == ''
!isCIDR('10.0.0.0/08')
!isSemver('1.2.3-01')
!isSemver('1.2.3+a..b')
isSemver('1.2.3-0a.10+01')
semver('1.2.3').isLessThan(semver('1.10.0'))
semver('v1.2', true).minor() == 2
semver('1.0.0-rc.1').isLessThan(semver('1.0.0'))
format.dns1123Label().validate('Not-a-label').hasValue()
!format.dns1123Label().validate('a-label').hasValue()
format.named('uuid').hasValue()
!format.named('nothing').hasValue()
!has(dyn(null).name) && !has(spec.image.name)
[1, 2].first() == optional.of(1) && [1, 2].last().value() == 2 && ![].first().hasValue()
optional.unwrap([optional.of(1), optional.none()]) == [1] && [optional.of('a')].unwrapOpt() == ['a']
dyn(null).?metadata.?name.orValue('none') == 'none'
[3, 1, 2].min() == 1
[3, 1, 2].max() == 3
[1, 2].sum() == 3
[1, 2].isSorted()
['a', 'b'].indexOf('b') == 1
sets.contains([1, 2], [1])
sets.intersects([1], [1, 2])
sets.equivalent([1, 1], [1])
timestamp('2026-12-21T06:42:19Z').getDayOfWeek() == 1
timestamp('2026-12-31T23:00:00Z').getFullYear('+02:00') == 2027
timestamp('2026-01-01T00:00:00Z') - duration('1h') < timestamp('2026-01-01T00:00:00Z')
string(timestamp('0001-01-01T00:00:00Z')) == '0001-01-01T00:00:00Z'
duration('90s').getMinutes() == 1
string(duration('1m30s')) == '90s'
string(timestamp('2026-01-01T00:00:00.5Z')) == '2026-01-01T00:00:00.5Z'
"""


@pytest.mark.parametrize("text", (LANGUAGE + MACROS + STRINGS + KUBERNETES).strip().replace("\n\n", "\n").splitlines())
def test_expressions_are_true(text: str):
    assert evaluate(text) is True


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("spec.nothing", "no such key: nothing"),
        ("spec.ports[7]", "index out of bounds: 7"),
        ("dyn(null).name", "no such key: name"),
        ("spec.image.name", "no such key: name"),
        ("spec.ports.name", "unsupported index type 'string' in list"),
        ("spec.replicas.startsWith('a')", "no such overload"),
        ("1 / (spec.replicas - 3)", "division by zero"),
        ("9223372036854775807 + spec.replicas", "integer overflow"),
        ("optional.none().value()", "optional.none() dereference"),
        ("spec.image.matches('[' + 'a')", "error parsing regexp: missing closing ]: `[a`"),
        ("quantity('x')", "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"),
        ("spec.replicas ? 1 : 2", "no such overload"),
        ("'%d'.format([dyn(1.5)])", "error during formatting: decimal clause can only be used on integers, was given double"),
        ("[9223372036854775807, 1].sum()", "integer overflow"),
        ("timestamp(253402300799 + 1)", "timestamp overflow"),
        ("duration('2562047h') + duration('1h')", "integer overflow"),
    ],
)  # fmt: skip
def test_evaluation_errors(text: str, message: str):
    with pytest.raises(EvaluationError) as caught:
        evaluate(text)
    assert str(caught.value) == message


VALUE = (
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}"
)


@pytest.mark.parametrize(
    ("text", "column", "message"),
    [
        ("1 +", 4, f"Syntax error: mismatched input '<EOF>' expecting {VALUE}"),
        ("/ 1", 1, f"Syntax error: extraneous input '/' expecting {VALUE}"),
        ("1 == 1 x", 8, "Syntax error: extraneous input 'x' expecting <EOF>"),
        ("cel.bind", 1, "undeclared reference to 'cel' (in container '')"),  # only for selectors of devices
        ("math", 1, "undeclared reference to 'math' (in container '')"),
        ("spec.a && (1", 13, "Syntax error: missing ')' at '<EOF>'"),
        ("'a' + 1", 5, "found no matching overload for '_+_' applied to '(string, int)'"),
        ("'a'.size(1)", 9, "found no matching overload for 'size' applied to 'string.(int)'"),
        ("nothing.a", 1, "undeclared reference to 'nothing' (in container '')"),
        ("nothing(1)", 8, "undeclared reference to 'nothing' (in container '')"),
        ("[1, 'a']", 5, "expected type 'int' but found 'string'"),
        ("1.all(x, x)", 1, "expression of type 'int' cannot be range of a comprehension (must be list, map, or dynamic)"),
        ("1 == 'a'", 3, "found no matching overload for '_==_' applied to '(int, string)'"),
        ("has(spec)", 5, "invalid argument to has() macro"),
        ("1" * 5000, 1, "invalid int literal"),
        ("a#b", 2, "Syntax error: token recognition error at: '#'"),
        (r"'\ud800'", 1, "invalid unicode code point"),
        (r"b'\u65e5'", 1, "unable to unescape string"),
    ],
)  # fmt: skip
def test_compile_errors(text: str, column: int, message: str):
    with pytest.raises(CompileError) as caught:
        evaluate(text)
    assert str(caught.value) == f"ERROR: <input>:1:{column}: {message}\n | {text}\n | {'.' * (column - 1)}^"


def test_all_errors_of_types_are_reported():
    with pytest.raises(CompileError) as caught:
        evaluate("one + two")
    first, second = str(caught.value).split("\nERROR: ")
    assert first.startswith("ERROR: <input>:1:1: undeclared reference to 'one'")
    assert second.startswith("<input>:1:7: undeclared reference to 'two'")
    with pytest.raises(CompileError, match="\n90 more errors were truncated$"):
        evaluate("[" + ", ".join(f"x{number}" for number in range(190)) + "]")


@pytest.mark.integration
def test_depth_of_expressions_is_limited():
    for text in (
        "(" * 300 + "1" + ")" * 300,
        "[1]" + ".map(x, {x: x})" * 40,  # the type doubles each time
        "1" + "+1" * 300,
        "spec" + ".a" * 300,
        "(" * 30 + "1" + ("+1" * 200 + ")") * 30,
    ):
        with pytest.raises(CompileError, match="expression recursion limit exceeded: 250"):
            evaluate(text)
    with pytest.raises(CompileError, match="code point size exceeds limit: size: 100001, limit 100000"):
        evaluate(" " * 100_000 + "1")
    assert evaluate("||".join(["false"] * 1000)) is False
    assert evaluate("+".join(["1"] * 200)) == 200


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("[1].all(x, x == 1 && ", ")"),
        ("spec.replicas == 0 ? false : (", ")"),
        ("spec.missing || !(false || !(", "))"),
        ("spec.?missing.orValue(", ")"),
    ],
)
def test_expressions_can_nest_deeper_than_python_blocks(before: str, after: str):
    assert evaluate(f"[3].exists(outer, {before * 30}outer == spec.replicas{after * 30})") is True


def test_long_chains_keep_their_first_error_and_their_last_term():
    terms = ["spec.replicas == x"] * 100 + ["spec.first", *["false"] * 1000, "spec.second"]
    assert evaluate(f"[0].all(x, {' || '.join(terms)} || x == 0)") is True
    with pytest.raises(EvaluationError, match="no such key: first"):
        evaluate(f"[0].all(x, {' || '.join(terms)})")


def test_the_text_of_an_expression_is_never_python():
    assert evaluate(r"""spec.image + '"); raise {c0}\n'""") == SPEC["image"] + '"); raise {c0}\n'
    assert evaluate("[1].map(run, [2].map(data, run + data + c0.None))", c0={"None": 4}) == [[7]]
