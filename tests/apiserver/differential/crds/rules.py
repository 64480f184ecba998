"""Generates CEL validation rules: typed expressions over a schema, and slightly ill-typed ones.

A probe is a rule that always fails, with the value of an expression as its message. One rejected object thus compares the values
of dozens of expressions. No expression depends on the order of a map's keys, which is random in Go, or on a bug
that we do not imitate.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.crds.objects import EMBEDDED, INT_OR_STRING
from tests.apiserver.differential.crds.upstream_bugs import depends_on_bug

RULES = "x-kubernetes-validations"

_GRAMMAR = {
    "bool": """
        !$bool ; ($bool && $bool) ; ($bool || $bool) ; ($T == $T) ; ($T != $T) ; ($O < $O) ; ($O >= $O) ;
        ($N <= $M) ; ($N > $M) ; (dyn($N) == $M) ; (dyn($T) == null) ; ($E in $Es) ; ($string in $map) ;
        (type($T) == type($T)) ; (type($dyn) == string) ; $string.startsWith($string) ; $string.endsWith($string) ;
        $string.contains($string) ; $string.matches($regex) ; $Es.isSorted() ; sets.contains($Es, $Es) ;
        sets.equivalent($Es, $Es) ; sets.intersects($Es, $Es) ; $Es.all(x, x == $E) ; $Es.exists(x, x > $E) ;
        $Es.exists_one(x, x != $E) ; $ints.all(i, x, i <= x) ; $ints.existsOne(i, x, i < x) ;
        $map.exists(k, v, v == $int) ; $map.all(k, k.size() < $int) ; has($map.a) ; isURL($uri) ;
        isQuantity($amount) ; isIP($address) ; isCIDR($network) ; isSemver($version) ; isSemver($version, true) ;
        $quantity.isInteger() ; $quantity.isLessThan($quantity) ; $quantity.isGreaterThan($quantity) ;
        ($quantity == $quantity) ; ip.isCanonical($address) ; $ip.isLoopback() ; $ip.isGlobalUnicast() ;
        $ip.isLinkLocalUnicast() ; $ip.isUnspecified() ; $ip.isLinkLocalMulticast() ; ($ip == $ip) ;
        $cidr.containsIP($ip) ; $cidr.containsIP($address) ; $cidr.containsCIDR($cidr) ; ($cidr == $cidr.masked()) ;
        $semver.isLessThan($semver) ; ($semver == $semver) ; ($url == $url) ; bool($string) ; $optional.hasValue() ;
        ($optional == $optional) ; optional.ofNonZeroValue($T).hasValue() ;
        format.$format().validate($string).hasValue() ; format.named($string).hasValue()""",
    "int": """
        ($int + $int) ; ($int - $int) ; ($int * $int) ; ($int / $int) ; ($int % $int) ; -($int) ; int($N) ;
        int($string) ; int($dyn) ; int($timestamp) ; size($string) ; $bytes.size() ; size($Es) ; $map.size() ;
        $ints[$int] ; $map[$string] ; $ints.sum() ; $ints.min() ; $ints.max() ; $Es.indexOf($E) ;
        $Es.lastIndexOf($E) ; $string.indexOf($string) ; $string.lastIndexOf($string) ;
        $string.indexOf($needle, $int) ; $string.lastIndexOf($needle, $int) ; $timestamp.$getter() ;
        $timestamp.$getter($zone) ; $duration.getHours() ; $duration.getMinutes() ; $duration.getSeconds() ;
        $duration.getMilliseconds() ; $quantity.asInteger() ; sign($quantity) ; $quantity.compareTo($quantity) ;
        $ip.family() ; $cidr.prefixLength() ; $semver.major() ; $semver.minor() ; $semver.patch() ;
        $semver.compareTo($semver) ; $optional.orValue($int) ; $optional.value() ; $url.getQuery().size() ;
        $map.filter(k, k != $string).size()""",
    "uint": "uint($N) ; uint($string) ; ($uint + $uint) ; ($uint - $uint) ; ($uint * $uint) ; ($uint / $uint) ; ($uint % $uint)",
    "double": """
        ($double + $double) ; ($double - $double) ; ($double * $double) ; ($double / $double) ; -($double) ;
        double($N) ; double($string) ; double($dyn) ; $doubles.sum() ; $doubles.max() ; $doubles[$int] ;
        $quantity.asApproximateFloat()""",
    "string": """
        ($string + $string) ; string($O) ; string($dyn) ; string($ip) ; string($cidr) ; $string.lowerAscii() ;
        $string.upperAscii() ; $string.trim() ; $string.charAt($int) ; $string.substring($int) ;
        $string.substring($int, $int) ; strings.quote($string) ; $string.replace($string, $string) ;
        $string.replace($string, $string, $int) ; $string.find($regex) ; $strings.join() ; $strings.join($string) ;
        $strings[$int] ; $strings.min() ; $url.getScheme() ; $url.getHost() ; $url.getHostname() ; $url.getPort() ;
        $url.getEscapedPath() ; '%s'.format([$T]) ; '%d'.format([$N]) ; '%.2f'.format([$double]) ;
        '%e'.format([$double]) ; '%x %o'.format([$int, $uint]) ; '%X'.format([$string]) ; '%b'.format([$int])""",
    "bytes": "bytes($string) ; ($bytes + $bytes)",
    "duration": "duration($period) ; ($duration + $duration) ; ($duration - $duration) ; ($timestamp - $timestamp)",
    "timestamp": "timestamp($time) ; timestamp($int) ; ($timestamp + $duration) ; ($timestamp - $duration)",
    "ints": """
        [$int, $int] ; ($ints + $ints) ; $ints.map(x, x * $int) ; $ints.filter(x, x > $int) ;
        $strings.map(x, x != $string, size(x)) ; $ints.transformList(i, x, i + x) ; [?$optional, $int]""",
    "doubles": "[$double, $double] ; ($doubles + $doubles) ; $ints.map(x, double(x))",
    "strings": """
        [$string, $string] ; ($strings + $strings) ; $string.split($string) ; $string.split($string, $int) ;
        $string.findAll($regex) ; $string.findAll($regex, $int) ; $strings.filter(x, x < $string) ;
        $url.getQuery()['k']""",
    "map": "{$string: $int} ; {'a': $int, ?'b': $optional} ; $map.transformMap(k, v, v + $int)",
    "optional": """
        optional.of($int) ; optional.ofNonZeroValue($int) ; $ints[?$int] ; $map[?$string] ; $map.?a ;
        $optional.or($optional) ; $optional.optMap(x, x + $int) ; $optional.optFlatMap(x, $ints[?x])""",
    "dyn": "dyn($O)",
    "quantity": "$quantity.add($quantity) ; $quantity.sub($quantity) ; $quantity.add($int) ; $quantity.sub($int)",
    "ip": "$cidr.ip()",
    "cidr": "$cidr.masked()",
    "semver": "semver($version, true)",
}
"""The expressions of each type. $T, $O, $N, $M and $E stand for one type each throughout an expression."""
_TEMPLATES = {kind: [each.strip() for each in text.split(";")] for kind, text in _GRAMMAR.items()}
_ORDERED = ["int", "uint", "double", "string", "bytes", "bool", "duration", "timestamp"]
_VARIABLES = {
    "T": [*_ORDERED, "ints", "strings", "doubles", "map", "dyn"],
    "O": _ORDERED,
    "N": ["int", "uint", "double"],
    "M": ["int", "uint", "double"],
    "E": ["int", "string", "double"],
}
_CONSTANTS = {
    "bool": ["true", "false"],
    "uint": ["0u", "1u", "7u", "18446744073709551615u"],
    "bytes": ["b''", "b'a'", "b'abc'", r"b'\xff'"],
    "ints": ["[1, 2, 3]", "[2, 1]", "[0, 0]"],
    "doubles": ["[1.5, 0.5]", "[1.0]"],
    "strings": ["['a', 'b']", "['b', 'a', '']"],
    "map": ["{'a': 1}", "{'a': 0, 'b': 2}"],
    "optional": ["optional.of(1)", "optional.none()"],
    "regex": ["'a'", "'^[a-z]+$'", r"r'\d+'", "''", "'b*'", "'(a)|(c)'", "'.'"],
    "needle": ["'a'", "'b'", "'ab'", "'€'", "''"],
    "zone": ["'UTC'", "'+05:30'", "'-08:00'", "'Europe/Berlin'"],
    "getter": [
        *("getFullYear", "getMonth", "getDate", "getDayOfMonth", "getDayOfWeek", "getDayOfYear"),
        *("getHours", "getMinutes", "getSeconds", "getMilliseconds"),
    ],
    "format": [
        *("dns1123Label", "dns1123Subdomain", "dns1035Label", "qualifiedName", "dns1123LabelPrefix", "labelValue"),
        *("uri", "uuid", "byte", "date", "datetime"),
    ],
}
_CONSTRUCTORS = {
    "duration": "duration($period)",
    "timestamp": "timestamp($time)",
    "quantity": "quantity($amount)",
    "url": "url($uri)",
    "ip": "ip($address)",
    "cidr": "cidr($network)",
    "semver": "semver($version)",
    "dyn": "dyn($E)",
}
_PARSED = {
    "period": ["duration"],
    "time": ["date-time"],
    "amount": ["quantity"],
    "uri": ["uri"],
    "address": ["ipv4", "ipv6"],
    "network": ["cidr"],
    "version": ["semver"],
}
"""The string arguments of parsing functions, and the kinds of values that suit them."""
_FORMAT_TYPES = {"date-time": "timestamp", "date": "timestamp", "duration": "duration", "byte": "bytes"}
_RESERVED = ("namespace", "if")
_ESCAPES = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_TRANSITION_PROBE = "false && oldSelf == oldSelf"
_PLACEHOLDER = re.compile(r"\$([A-Z]s?|[a-z]+)")
_MISTAKES: dict[str, list[object]] = {
    "rule": ["", " ", "self ==", "1", "self.unknown", "oldSelf == self", "[1, 'a'] == []", "'a'.matches('(')"],
    "message": ["", " ", "a\nb"],
    "messageExpression": [" ", "1", "self", "'a' +", "string(oldSelf)"],
    "reason": ["", "FieldValueTooLong"],
    "fieldPath": [".a", "a", ".unknown", "['a']", ".a[0]", ".a.b", " ", "['x.y']", "."],
    "optionalOldSelf": [True, False],
}


class Reference(NamedTuple):
    """An expression that selects a value of the validated object, and the schema of that value."""

    text: str
    schema: Object


class Rules:
    """Generates rules for one schema. `noise` is the probability that an operand has the wrong type."""

    def __init__(self, choices: Choices, schema: Object, noise: float) -> None:
        self._choices = choices
        self._schema = schema
        self._noise = noise
        self._scope: list[Reference] = []
        self._operands: list[Reference] = []

    def rule(self, *, is_probe: bool) -> Object:
        while True:
            self._operands = []
            rule = self._any_rule(is_probe=is_probe)
            text = rule.get("messageExpression", "") + ("" if rule["rule"] == _TRANSITION_PROBE else rule["rule"])
            if not any(depends_on_bug(text, *operand) for operand in self._operands):
                return rule

    def _any_rule(self, *, is_probe: bool) -> Object:
        choices = self._choices
        self._scope = list(_references("self", self._schema, 3))
        rule: Object = {}
        guard = ""
        if choices.chance(0.3):
            if choices.chance(0.3):
                rule["optionalOldSelf"], guard = True, "!oldSelf.hasValue() || "
            self._scope += _references("oldSelf.value()" if guard else "oldSelf", self._schema, 3)
        if is_probe and not guard:
            kind = choices.choice(["bool", "bool", "int", "int", "string", "string", *_VARIABLES["T"]])
            value = self._expression(kind, choices.randint(1, 2))
            label = json.dumps(json.dumps(value).replace("%", "%%") + " is %s")
            rule["rule"] = _TRANSITION_PROBE if "oldSelf" in value else "false"
            return rule | {"messageExpression": f"{label}.format([{value}])", "reason": "FieldValueForbidden"}
        rule["rule"] = guard + self._expression("bool", choices.randint(1, 3))
        return rule | self._options()

    def _options(self) -> Object:
        choices, options = self._choices, {}
        if choices.chance(0.2):
            options["reason"] = "FieldValue" + choices.choice(["Invalid", "Forbidden", "Required", "Duplicate"])
        if choices.chance(0.1):
            options["messageExpression"] = self._expression("string", 1)
        if self._schema.get("properties") and choices.chance(0.15):
            name = choices.choice(list(self._schema["properties"]))
            options["fieldPath"] = choices.choice([f".{name}", f"['{name}']"])
        if choices.chance(3 * self._noise):
            name = choices.choice(list(_MISTAKES))
            options[name] = choices.choice(_MISTAKES[name])
        return options

    def _expression(self, kind: str, depth: int) -> str:
        choices = self._choices
        if kind in _TEMPLATES and choices.chance(self._noise):
            kind = choices.choice(list(_TEMPLATES))
        if depth <= 0 or kind not in _TEMPLATES:
            return self._leaf(kind)
        if kind == "bool" and choices.chance(0.4):
            return self._about(choices.choice(self._scope), depth)
        if choices.chance(0.04):
            return self._fill(f"($bool ? ${kind} : ${kind})", depth)
        return self._fill(choices.choice(_TEMPLATES[kind]), depth)

    def _fill(self, template: str, depth: int) -> str:
        choices = self._choices
        bound = {name: choices.choice(kinds) for name, kinds in _VARIABLES.items()}

        def operand(match: re.Match[str]) -> str:
            kind = bound.get(match[1][0], match[1][0]) + match[1][1:]
            return self._expression(kind, depth - choices.randint(1, 2))

        return _PLACEHOLDER.sub(operand, template)

    def _leaf(self, kind: str) -> str:
        choices = self._choices
        wanted = "string" if kind in _PARSED else kind
        references = [each for each in self._scope if _type_of(each.schema) == wanted]
        if references and choices.chance(0.15 if kind in _PARSED else 0.7):
            self._operands.append(reference := choices.choice(references))
            return reference.text
        if kind in _CONSTRUCTORS:
            return self._fill(_CONSTRUCTORS[kind], 0)
        if kind in _CONSTANTS:
            return choices.choice(_CONSTANTS[kind])
        if kind in _PARSED:
            text = choices.scalar(choices.choice(_PARSED[kind]))
            return json.dumps(choices.typo(text) if choices.chance(0.15) else text, ensure_ascii=False)
        if kind == "string":
            return json.dumps(choices.scalar("string"), ensure_ascii=False)
        number = choices.scalar("integer") if kind == "int" else float(choices.scalar("number"))
        return f"({number})" if str(number).startswith("-") else str(number)

    def _about(self, reference: Reference, depth: int) -> str:
        """Returns a condition on a value of any type, including objects and lists of objects."""
        choices, (text, schema) = self._choices, reference
        peers = [each for each in self._scope if each.schema is schema and each.text != text]
        peer = choices.choice(self._scope if choices.chance(0.1) else peers or [reference])
        other = peer.text
        self._operands += reference, peer
        forms = [f"({text} == {other})"] * 2 + [f"({text} != null)", f"(type({text}) == type({other}))"]
        if names := [name for name in _fields(schema) if name.isidentifier()]:
            name = choices.choice(names)
            forms += [f"has({text}.{name})", f"({text}.?{name} == {other}.?{name})"] * 2
        if "items" in schema:
            forms += [f"({text} + {other} == {other})", f"(size({text} + {other}) > 3)", f"({text}[0] in {other})"]
            forms += [f"(({text} + {other})[0] == {other}[0])", f"({text}.filter(x, true) == {other})"]
        inner = schema.get("items", schema.get("additionalProperties"))
        if not isinstance(inner, dict) or choices.chance(0.5):
            return choices.choice(forms)
        variable, outer = f"v{depth}", self._scope
        self._scope = [
            *outer,
            *3 * list(_references(variable if "items" in schema else f"{text}[{variable}]", inner, 1)),
        ]
        condition = self._expression("bool", depth - 1)
        self._scope = outer
        return f"{text}.{choices.choice(['all', 'exists', 'exists_one'])}({variable}, {condition})"


def _fields(schema: Object) -> dict[str, Object]:
    """Returns the schemas of the fields that CEL can select, by their escaped names."""
    fields = {
        f"__{name}__" if name in _RESERVED else re.sub("__|[-./]", lambda match: _ESCAPES[match[0]], name): inner
        for name, inner in schema.get("properties", {}).items()
        if re.fullmatch(r"[a-zA-Z][\w./-]*", name)
    }
    if schema.get(EMBEDDED) or "spec" in fields:
        return {"kind": {"type": "string"}, "metadata.name": {"type": "string"}} | fields
    return fields


def _references(text: str, schema: Object, depth: int) -> Iterator[Reference]:
    yield Reference(text, schema)
    if depth:
        for name, inner in _fields(schema).items():
            yield from _references(f"{text}.{name}", inner, depth - 1)
        for keyword, index in (("items", "[0]"), ("additionalProperties", "['a']")):
            if isinstance(schema.get(keyword), dict):
                yield from _references(text + index, schema[keyword], depth - 1)


def _type_of(schema: Object) -> str:
    """Returns the name of a schema's type in the grammar. Other types get names that the grammar does not have."""
    kind, values = schema.get("type", ""), schema.get("additionalProperties")
    if schema.get(INT_OR_STRING):
        return "dyn"
    if kind == "array":
        return _type_of(schema.get("items", {})) + "s"
    if isinstance(values, dict) and values.get("type") == "integer":
        return "map"
    if kind == "string":
        return _FORMAT_TYPES.get(schema.get("format", ""), kind)
    return {"integer": "int", "number": "double", "boolean": "bool"}.get(kind, "other")
