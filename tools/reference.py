"""Writes docs/reference.md from the docstrings: `make reference`. Rejects if a docstring leaves out an argument.

Docstrings describe arguments in two forms, which become lists: "name: text" at the beginning of a sentence, and lines of aligned
columns. An argument that several methods share is described by their class.
"""

from __future__ import annotations

import ast
import inspect
import json
import re
import sys
import textwrap
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Annotated, Any, ForwardRef, get_args, get_origin, get_type_hints

import apiserver
import kvcluster
import kvcluster.pytest_plugin
from apiserver.cluster import handles
from apiserver.diagnosis.history import Change, History
from apiserver.server.fault_injection import LoggedRequest
from apiserver.server.fault_injection.rules import Chance
from apiserver.server.fault_injection.watches import WatchMatch
from kvcluster.client import RangeOptions

PAGE = Path(__file__).resolve().parents[1] / "docs/reference.md"
WIDTH = 100
BEGIN = """# Reference

Every public name, with its arguments, results and errors. `make reference` writes this page from the docstrings, which
`help` and editors show, too. [Test against a cluster](testing.md) is the tutorial.

Units are at the end of names: `timeout_s` is in seconds. An `Object` is a dict, as decoded from JSON.
"""
FIXTURES = ("kube", "etcd", "kube_arguments", "etcd_arguments")
HANDLES = [each for each in vars(handles).values() if isinstance(each, type) and each.__module__ == handles.__name__]
RESULTS = (*HANDLES, LoggedRequest, History, Change)
"""Nobody creates these objects."""


def _public(package: Any, first: str) -> dict[str, Any]:
    return {name: getattr(package, name) for name in sorted(package.__all__, key=lambda name: (name != first, name))}


def _named(*types: type) -> dict[str, Any]:
    return {each.__name__: each for each in types}


PARTS: dict[str, tuple[str, dict[str, Any]]] = {
    "Fixtures of pytest": (
        "They come with the package, and need no import.",
        {name: property(inspect.unwrap(getattr(kvcluster.pytest_plugin, name))) for name in FIXTURES},
    ),
    "apiserver": ("`from apiserver import LocalCluster`", _public(apiserver, "LocalCluster")),
    "Results of LocalCluster": (
        "`from apiserver.cluster.handles import Node` imports a type for annotations.",
        _named(*RESULTS),
    ),
    "Options of several methods": (
        'Each option is an argument: `kube.fail(503, verb="list")`.',
        _named(Chance, WatchMatch, RangeOptions),
    ),
    "kvcluster": ("`from kvcluster import Cluster, connect`", _public(kvcluster, "Cluster")),
}


# -- what there is ------------------------------------------------------------------------------------------------------


def _is_ours(member: object) -> bool:
    return str(getattr(member, "__module__", "")).partition(".")[0] in ("apiserver", "kvcluster")


def _function(member: Any) -> Any:
    return member.fget if isinstance(member, property) else member


def list_members(owner: type) -> dict[str, Any]:
    """The public methods and properties of a class, in the order of its source, and then those of its bases."""
    found: dict[str, Any] = {}
    for base in owner.__mro__:
        for name, member in vars(base).items():
            if name[0] != "_" and inspect.isfunction(_function(member)) and _is_ours(_function(member)):
                found.setdefault(name, member)
    return found


def list_fields(owner: type) -> dict[str, str]:
    """The texts of the fields of a class and its bases: those of flags, and those below one or several fields."""
    found: dict[str, str] = {}
    (tree,) = ast.parse(textwrap.dedent(inspect.getsource(owner))).body
    assert isinstance(tree, ast.ClassDef)
    for base in tree.bases:  # those of a TypedDict are not in its __mro__
        known = getattr(sys.modules[owner.__module__], ast.unparse(base), None)
        if isinstance(known, type) and _is_ours(known):
            found |= list_fields(known)
    for name, hint in get_type_hints(owner, include_extras=True).items():
        if get_origin(hint) is Annotated:
            found[name] = get_args(hint)[1].help
    above: list[str] = []
    for part in tree.body:
        if isinstance(part, ast.AnnAssign):
            above = [*(name for name in above if name not in found), ast.unparse(part.target)]
        elif isinstance(part, ast.Expr) and isinstance(part.value, ast.Constant) and above:
            name = "`, `".join(above)
            found[name] = f"{found.get(name, '')} {part.value.value!s}"
            above = []
    return found


def find_options(function: Callable[..., Any]) -> Any:
    """The TypedDict that describes the `**options` of a function; None if it has none."""
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind is parameter.VAR_KEYWORD:
            return get_args(get_type_hints(function)[name])[0]
    return None


def list_parameters(member: Any) -> list[inspect.Parameter]:
    """The parameters of a function; those of a method without its object."""
    function = _function(member)
    is_method = hasattr(function, "in_loop") or "." in function.__qualname__
    return [*inspect.signature(function).parameters.values()][is_method:]


def list_gaps() -> Iterator[str]:
    """The functions without a docstring, and arguments that neither the function nor its class describes."""
    for _, names in PARTS.values():
        for title, each in names.items():
            if (each.__doc__ or f"{title}(").startswith(f"{title}("):  # a NamedTuple gets its fields as text
                yield f"{title}: no docstring"
            members = list_members(each) if isinstance(each, type) else {"": each}
            for name, member in members.items():
                text = _function(member).__doc__ or ""
                if not text:
                    yield f"{title}.{name}: no docstring"
                for parameter in [] if isinstance(member, property) else list_parameters(member):
                    is_described = re.search(rf"\b{parameter.name}\b", f"{text} {each.__doc__}")
                    if not is_described and parameter.kind is not parameter.VAR_KEYWORD:
                        yield f"{title}.{name}: {parameter.name}"


# -- how it is written --------------------------------------------------------------------------------------------------


def _type(annotation: object) -> str:
    if get_origin(annotation) is Annotated:
        annotation = get_args(annotation)[0]
    if isinstance(annotation, ForwardRef):
        annotation = annotation.__forward_arg__
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return re.sub(r"\b(?:[a-z_]+\.)+(?=[A-Z])", "", text)


def _parameter(parameter: inspect.Parameter) -> str:
    stars = "*" if parameter.kind is parameter.VAR_POSITIONAL else ""
    kind = "" if parameter.annotation is parameter.empty else f": {_type(parameter.annotation)}"
    if parameter.default is parameter.empty:
        return f"{stars}{parameter.name}{kind}"
    default = parameter.default
    return f"{parameter.name}{kind} = {json.dumps(default) if isinstance(default, str) else repr(default)}"


def write_signature(name: str, member: Any) -> str:
    """The call with its types and defaults, in one line if it fits."""
    signature = inspect.signature(_function(member))
    handle = getattr(getattr(member, "in_loop", None), "handle", None)
    result = handle.__name__ if handle else _type(signature.return_annotation)
    if isinstance(member, property):
        return f"{name}: {result}"
    if inspect.iscoroutinefunction(member):
        name = f"await {name}"
    parts: list[str] = []
    for parameter in list_parameters(member):
        if parameter.kind is parameter.VAR_KEYWORD:
            parts.append(f"**{parameter.name}: {find_options(member).__name__}")
            continue
        if parameter.kind is parameter.KEYWORD_ONLY and not any(part[0] == "*" for part in parts):
            parts.append("*")
        parts.append(_parameter(parameter))
    end = "" if signature.return_annotation in (signature.empty, "None", None) else f" -> {result}"
    line = f"{name}({', '.join(parts)}){end}"
    if len(line) <= WIDTH:
        return line
    rows = textwrap.wrap(", ".join(part.replace(" ", "\0") for part in parts), WIDTH - 4, break_long_words=False)
    return "\n".join([f"{name}(", *(f"    {row}" for row in rows), f"){end}"]).replace("\0", " ")


def _fill(text: str) -> str:
    return " ".join(text.split())


def _item(name: str, text: str) -> str:
    return f"- `{name}`: {_fill(text).rstrip(';')}"


def write_text(text: str, arguments: Collection[str]) -> str:
    """A docstring as Markdown. Descriptions of arguments become a list."""
    blocks: list[str] = []
    for block in inspect.cleandoc(text).split("\n\n"):
        if block.startswith("    "):
            blocks.append(f"```python\n{textwrap.dedent(block)}\n```")
        elif columns := re.findall(r"^(\w+(?:, \w+)*) {2,}(.*(?:\n {4,}.*)*)", block, re.M):
            blocks += [_item(name.replace(", ", "`, `"), words) for name, words in columns]
        else:
            names = "|".join(arguments) or "(?!)"
            first, *others = re.split(rf"(?:^|(?<=[.;)] ))((?:{names})(?:, (?:{names}))*): ", _fill(block))
            blocks += [first.strip()] if first else []
            errors = ""
            for name, words in zip(others[::2], others[1::2], strict=True):
                words, raises, rest = words.partition(" Raises ")
                blocks.append(_item(name.replace(", ", "`, `"), words))
                errors = errors or raises.strip() + " " * bool(raises) + rest
            blocks += [errors] if errors else []
    return re.sub(r"(?m)^(- .*)\n\n(?=- )", r"\1\n", "\n\n".join(blocks))


def _write_member(name: str, member: Any) -> Iterator[str]:
    yield f"```py\n{write_signature(name, member)}\n```"
    yield write_text(_function(member).__doc__ or "", [*inspect.signature(_function(member)).parameters])
    if options := find_options(_function(member)):
        yield f"[{options.__name__}](#{options.__name__.lower()}) lists the other arguments."


def _write_class(name: str, owner: type, written: dict[object, str]) -> Iterator[str]:
    """written: the classes that come before, by the documentation of their arguments."""
    text, shared, rest = inspect.cleandoc(owner.__doc__ or "").partition("Arguments of several methods:")
    is_tuple = hasattr(owner, "_fields")
    makes: Any = owner.__new__ if is_tuple else owner.__init__  # type: ignore[misc]  # of this class, not of an object
    documentation = makes.__doc__ if _is_ours(makes) and not is_tuple else None
    same = written.setdefault(documentation, name) if documentation else name
    if same == name and (is_tuple or (_is_ours(makes) and owner not in RESULTS)):
        yield f"```py\n{write_signature(name, makes)}\n```"
    yield write_text(text, [*inspect.signature(makes).parameters])
    if same != name:
        yield f"It takes the arguments of [{same}](#{same.lower()})."
    elif documentation and owner not in RESULTS:
        yield write_text(documentation, ())
    members = list_members(owner)
    fields = list_fields(owner) | {
        write_signature(each, member): member.fget.__doc__ or ""
        for each, member in members.items()
        if isinstance(member, property)
    }
    yield "\n".join(_item(*field) for field in fields.items())
    yield shared and f"{shared}\n\n{write_text(rest, ())}"
    for each, member in members.items():
        if not isinstance(member, property):
            yield from _write_member(each, member)


def write_page() -> str:
    blocks = [BEGIN.strip()]
    written: dict[object, str] = {}
    anchors = Counter(title.lower() for title in PARTS)  # GitHub numbers those that are equal
    for title, (introduction, names) in PARTS.items():
        links = []
        for name in names:
            number = anchors[name.lower()]
            links.append(f"[{name}](#{name.lower()}{f'-{number}' if number else ''})")
            anchors[name.lower()] += 1
        blocks += [f"## {title}", introduction, " · ".join(links)]
        for name, each in names.items():
            blocks.append(f"### {name}")
            blocks += _write_class(name, each, written) if isinstance(each, type) else _write_member(name, each)
    return "\n\n".join(filter(None, blocks)) + "\n"


if __name__ == "__main__":
    if gaps := [*list_gaps()]:
        sys.exit("The docstrings leave these arguments out:\n" + "\n".join(gaps))
    if sys.argv[1:] != ["--check"]:
        PAGE.write_text(write_page())
    elif PAGE.read_text() != write_page():
        sys.exit("docs/reference.md is out of date: run `make reference`")
