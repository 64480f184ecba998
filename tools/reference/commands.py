"""Builds a page for each family of commands, one for the options that we add to pytest, and the overview docs/commands.md.

The pages are built from the declarations of the flags. The output of --help would depend on the terminal and on click's version.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

import click

from apiserver.cli import help_sections as apiserver_sections
from apiserver.cli.app import app as apiserver_app
from apiserver.cli.kind.commands import kind
from apiserver.cli.serve import flags as apiserver_flags
from apiserver.cli.serve.upstream_flags import UPSTREAM_FLAGS
from kvcluster import pytest_plugin
from kvcluster.cli import bench_etcd
from kvcluster.cli import flags as etcd_flags
from kvcluster.cli import help_sections as kvcluster_sections
from kvcluster.cli.app import app as kvcluster_app
from kvcluster.support.configuration.flag_help import divide_into_sections
from kvcluster.support.prefixes import find_common_prefix
from tools.reference.pages import (
    Guides,
    TableError,
    find_first_sentence,
    format_code,
    format_page,
    format_table,
    format_text,
)

EXECUTABLES = {"kvcluster": kvcluster_app, "apiserver": apiserver_app, "kind": kind}
"""`apiserver kind` installs the third. The etcd and kube-apiserver of `apiserver envtest` take the flags of `serve`."""
FLAG_COLUMNS = ("flag", "default", "description")
Row = tuple[str, ...]
"""The cells of a flag in a table."""
SHARED_PAGES = {"kvcluster run": "kvcluster up", "apiserver run": "apiserver up"}
"""The commands that are on the page of another command, because the two have most flags in common."""

OVERVIEW = """\
The project installs two commands: `kvcluster` for the store and the load tester, and `apiserver` for the Kubernetes control
plane. Each link below leads to all flags of a subcommand. In a terminal, `--help` shows the common flags, and `--help-all`
shows all of them. The pytest plugin adds [options to `pytest`](commands/pytest.md), and `apiserver kind` writes a stand-in for
`kind`. Any release may change what is [experimental](reference.md#experimental-features)."""


def build_pages(guide_table: Mapping[str, str], guides: Guides) -> dict[str, str]:
    """Returns the pages by their paths in docs/. `guide_table` has the commands of each guide, separated by commas."""
    targets = {path.strip(): target for target, paths in guide_table.items() for path in paths.split(",")}
    contexts = []
    for name, command in EXECUTABLES.items():
        contexts += _walk(click.Context(command, info_name=name, **command.context_settings))
    if unknown := set(targets) - {"pytest", *map(_get_path, contexts)}:
        raise TableError(f"these commands do not exist: {', '.join(sorted(unknown))}")

    pages = {"commands/pytest.md": _build_pytest_page(guides.link(targets["pytest"]))}
    overview = [OVERVIEW]
    families: dict[str, list[click.Context]] = {}
    for context in sorted(contexts, key=lambda context: _get_path(context) in SHARED_PAGES):
        families.setdefault(_get_file(context), []).append(context)
        if context.parent is None:
            overview += _build_overview(context, targets, guides)
    for file, family in families.items():
        pages[f"commands/{file}"] = _build_family_page(family, targets, guides)
    pages["commands.md"] = format_page("Commands", *overview)
    return pages


def _list_subcommands(context: click.Context) -> dict[str, click.Context]:
    if not isinstance(context.command, click.Group):
        return {}
    return {
        name: click.Context(command, parent=context, info_name=name)
        for name, command in context.command.commands.items()
        if not command.hidden
    }


def _walk(context: click.Context) -> Iterator[click.Context]:
    yield context
    for subcommand in _list_subcommands(context).values():
        yield from _walk(subcommand)


def _get_path(context: click.Context) -> str:
    """Returns a name such as "kvcluster bench put"."""
    return f"{_get_path(context.parent)} {context.info_name}" if context.parent else str(context.info_name)


def _get_file(context: click.Context) -> str:
    """Returns the page of a command. "kvcluster bench put" is on that of "kvcluster bench", and `kind` has only one."""
    words = _get_path(context).split()
    head = "kind" if words[0] == "kind" else " ".join(words[:2])
    return SHARED_PAGES.get(head, head).replace(" ", "-") + ".md"


def _get_target(context: click.Context) -> str:
    """Returns the page of a command, with the anchor of its section if the page is named after another command."""
    name = _get_path(context).replace(" ", "-")
    file = _get_file(context)
    return file if file == f"{name}.md" else f"{file}#{name}"


def _find_guide(context: click.Context, targets: Mapping[str, str]) -> str:
    """A command without a guide of its own has the guide of its parent."""
    if _get_path(context) in targets or context.parent is None:
        return targets[_get_path(context)]
    return _find_guide(context.parent, targets)


def _build_summary_row(context: click.Context, prefix: str = "") -> list[str]:
    summary = find_first_sentence(inspect.cleandoc(context.command.help or ""))
    return [f"[`{_get_path(context)}`]({prefix}{_get_target(context)})", format_text(summary)]


def _build_overview(root: click.Context, targets: Mapping[str, str], guides: Guides) -> list[str]:
    blocks = [f"## `{root.info_name}`", ": ".join(_build_summary_row(root, "commands/"))]
    subcommands = _list_subcommands(root)
    sections = getattr(root.command, "sections", None) or {"": " ".join(subcommands)}
    for title, section in divide_into_sections(subcommands, sections).items():
        rows = []
        for subcommand in section:
            for context in _walk(subcommand):
                guide = guides.link(_find_guide(context, targets), prefix="")
                rows.append([*_build_summary_row(context, "commands/"), guide])
        if title:
            blocks.append(f"**{title}**")
        blocks.append(format_table(("command", "what it does", "guide"), rows))
    return blocks


def _format_paragraphs(text: str | None) -> list[str]:
    return [format_text(paragraph) for paragraph in inspect.cleandoc(text or "").split("\n\n")]


def _build_family_page(family: Sequence[click.Context], targets: Mapping[str, str], guides: Guides) -> str:
    """Builds a page with a section for each command. A flag that several of the commands have is described once."""
    flags_of = {_get_path(context): _list_flags(context) for context in family}
    commands_of: dict[Row, list[str]] = {}
    for path, sections in flags_of.items():
        for row in chain.from_iterable(sections.values()):
            commands_of.setdefault(row, []).append(path)
    shared = {row: paths for row, paths in commands_of.items() if len(paths) > 1}

    blocks = []
    level = "##" if len(family) == 1 else "###"
    for context in family:
        path = _get_path(context)
        if len(family) > 1:
            blocks.append(f"## `{path}`")
        blocks += _describe_command(context, guides.link(_find_guide(context, targets)), level)
        for title, rows in flags_of[path].items():
            if own := [row for row in rows if row not in shared]:
                blocks += [f"{level} {title}", format_table(FLAG_COLUMNS, own)]
        taken = [row for row, paths in shared.items() if path in paths]
        if taken and len(taken) == len(shared):
            blocks.append("This command takes all [shared flags](#shared-flags).")
        elif taken:
            flags = " ".join(f"`{_get_flag_name(row)}`" for row in taken)
            blocks.append(f"This command takes these [shared flags](#shared-flags): {flags}")
        if path in OTHER_FLAGS:
            blocks += OTHER_FLAGS[path]()
    if shared:
        blocks += _format_shared_flags(shared, flags_of)

    names = [f"`{_get_path(context)}`" for context in family if context.parent is family[0].parent]
    has_subcommands = len(names) < len(family)
    return format_page(" and ".join(names) + (" and its subcommands" if has_subcommands else ""), *blocks)


def _describe_command(context: click.Context, guide: str, level: str) -> list[str]:
    """Returns all that precedes the flags of a command. `level` begins each heading."""
    command = context.command
    blocks = [
        f"    {_get_path(context)} {' '.join(command.collect_usage_pieces(context))}",
        *_format_paragraphs(command.help),
        *_format_paragraphs(command.epilog),
        f"Guide: {guide}. See also [all commands](../commands.md).",
    ]
    if subcommands := _list_subcommands(context):
        rows = map(_build_summary_row, subcommands.values())
        blocks += [f"{level} Subcommands", format_table(("command", "what it does"), rows)]

    arguments = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
    if described := [argument for argument in arguments if argument.help]:
        rows = ([format_code(each.human_readable_name), format_text(each.help)] for each in described)
        blocks += [f"{level} Arguments", format_table(("argument", "description"), rows)]
    return blocks


def _list_flags(context: click.Context) -> dict[str, list[Row]]:
    """Returns the flags of a command by the sections of its help. `--help` is left out, because the overview has it."""
    rows = {}
    for parameter in context.command.params:
        if isinstance(parameter, click.Option) and not parameter.hidden:
            rows[parameter.opts[0].removeprefix("--")] = tuple(_build_option_row(parameter))
    sections = None if _list_subcommands(context) else getattr(context.command, "sections", None)
    return divide_into_sections(rows, sections or {"Flags": " ".join(rows)})


def _get_flag_name(row: Row) -> str:
    return re.findall(r"--[a-z0-9-]+", row[0])[0]


def _format_shared_flags(shared: Mapping[Row, list[str]], flags_of: Mapping[str, dict[str, list[Row]]]) -> list[str]:
    """Formats the flags that several commands have. Each flag is in the section that the first of its commands gives it."""
    sharing = [path for path in flags_of if any(path in paths for paths in shared.values())]
    are_alike = all(paths == sharing for paths in shared.values())
    columns = FLAG_COLUMNS if are_alike else (*FLAG_COLUMNS, "commands")
    tables: dict[str, list[Row]] = {}
    for row, paths in shared.items():
        title = next(title for title, rows in flags_of[paths[0]].items() if row in rows)
        tables.setdefault(title, []).append(row if are_alike else (*row, _name_commands(paths, sharing)))

    blocks = ["## Shared flags"]
    if not are_alike:
        blocks.append('In the last column, "all" means each command whose section links to the shared flags.')
    for title, rows in tables.items():
        if len(tables) > 1:
            blocks.append(f"### {title}")
        names = [_get_flag_name(row) for row in rows]
        rows.sort(key=lambda row: names.index(_get_flag_name(row)))  # the variants of a flag follow each other
        blocks.append(format_table(columns, rows))
    return blocks


def _name_commands(paths: Sequence[str], family: Sequence[str]) -> str:
    """Names some commands of a family, without the words with which all of them begin: "all except `sweep put`"."""
    prefix = find_common_prefix(family).rpartition(" ")[0] + " "
    others = [path for path in family if path not in paths]
    if not others:
        return "all"
    if len(others) < len(paths):
        return "all except " + ", ".join(f"`{path.removeprefix(prefix)}`" for path in others)
    return ", ".join(f"`{path.removeprefix(prefix)}`" for path in paths)


def _format_default(default: object) -> str:
    """Returns "" for an empty default, and for a switch that is off."""
    if isinstance(default, list | tuple):
        return ", ".join(filter(None, map(_format_default, default)))
    if isinstance(default, bool):
        return "on" if default else ""
    if isinstance(default, float):
        return format_code(str(default).removesuffix(".0"))
    if isinstance(default, str | int | Path) and default != "":
        return format_code(str(default))
    return ""


def _build_option_row(option: click.Option) -> list[str]:
    value_type = option.type.to_info_dict()
    names = [*option.opts, *option.secondary_opts]
    if not option.is_flag:
        names[-1] += f" {option.metavar or _name_value(option.type)}"

    sentences = [format_text(option.help or "")]
    if option.required:
        sentences.append("Required.")
    if any(choice not in sentences[0] for choice in value_type.get("choices", ())):
        sentences.append(f"One of {', '.join(map(format_code, value_type['choices']))}.")
    if value_type.get("min") is not None:
        sentences.append(f"{'More than' if value_type['min_open'] else 'At least'} {value_type['min']}.")
    if value_type.get("max") is not None:
        sentences.append(f"{'Less than' if value_type['max_open'] else 'At most'} {value_type['max']}.")
    if option.multiple and "repeat" not in sentences[0].lower():
        sentences.append("Can be repeated.")
    if option.envvar:
        sentences.append(f"Environment variable: `{option.envvar}`.")
    return [", ".join(map(format_code, names)), _format_default(option.default), " ".join(sentences)]


def _name_value(value_type: click.ParamType) -> str:
    for base, name in (
        (click.types.IntParamType, "INTEGER"),
        (click.types.FloatParamType, "NUMBER"),
        (click.Path, "PATH"),
    ):
        if isinstance(value_type, base):
            return name
    return "TEXT"


# -- flags that click does not parse ------------------------------------------------------------------------------------


def _format_go_flags(flags: Mapping[str, tuple[Any, str]], sections: Mapping[str, str]) -> list[str]:
    rows = {}
    for name, (default, description) in flags.items():
        rows[name] = [f"`--{name}`", _format_default(default), format_text(description)]
    blocks = []
    for title, section in divide_into_sections(rows, sections).items():
        blocks += [f"## {title}", format_table(FLAG_COLUMNS, section)]
    return blocks


def _format_names(names: Iterable[str]) -> str:
    return " ".join(f"`--{name}`" for name in names)


def _describe_kvcluster_serve() -> list[str]:
    rejected = ([f"`--{name}`", format_text(reason)] for name, reason in etcd_flags.REJECTED.items())
    return [
        "The flags have Go's notation, as in `--name=m0`, `--name m0` or `--auto-tls=false`. Each flag can also be set by an\n"
        "environment variable, such as `ETCD_DATA_DIR` for `--data-dir`. The command line overrides the variable.\n"
        f"A name may have the prefix `{etcd_flags.EXPERIMENTAL}`, as some had before etcd 3.6.\n"
        "`--version` shows the version, `--help` shows the common flags, and `--help-all` shows all flags.",
        *_format_go_flags(etcd_flags.FLAGS, kvcluster_sections.SERVE),
        "## Accepted without effect",
        _format_names(etcd_flags.IGNORED),
        "## Not supported",
        "These flags are errors, unless their value turns the feature off.",
        format_table(("flag", "reason"), rejected),
    ]


def _describe_apiserver_serve() -> list[str]:
    by_treatment: dict[tuple[str, str], list[str]] = {}
    for name, flag in UPSTREAM_FLAGS.items():
        by_treatment.setdefault((flag.treatment, flag.reason), []).append(name)
    rows = (
        [_format_names(names), treatment, format_text(reason)] for (treatment, reason), names in by_treatment.items()
    )
    return [
        "The flags have Go's notation, as in `--port=6443`, `--port 6443` or `--anonymous-auth=false`.",
        *_format_go_flags(apiserver_flags.describe_flags(), apiserver_sections.SERVE),
        "## The flags of kube-apiserver",
        "An *honored* flag works as in kube-apiserver, and is described above. An *ignored* flag gives a warning. A *rejected*\n"
        "flag is an error, unless its value asks for what the server does anyway.",
        format_table(("flags", "treatment", "reason"), rows),
    ]


def _describe_etcd_benchmark() -> list[str]:
    commands = [[f"`{name}`", f"`{' '.join(ours)}`"] for name, ours in bench_etcd.COMMANDS.items()]
    flags = [[f"`{name}`", f"`{ours}`"] for name, ours in bench_etcd.FLAGS.items()]
    rejected = (
        bench_etcd.REJECTED_COMMANDS | bench_etcd.REJECTED_FLAGS | {"range --prefix": bench_etcd.PREFIX_EQUIVALENT}
    )
    rejected_rows = ([f"`{name}`", format_text(equivalent)] for name, equivalent in rejected.items())
    return [
        "### Commands and flags of etcd's `benchmark` tool",
        "These commands and flags are accepted, and have another name here:",
        format_table(("etcd's name", "runs as"), commands + flags),
        "These commands and flags are rejected:",
        format_table(("etcd's name", "the nearest equivalent"), rejected_rows),
    ]


def _refer_to(command: str) -> list[str]:
    return [f"This command also takes flags of [`{command}`]({command.replace(' ', '-')}.md)."]


OTHER_FLAGS = {
    "kvcluster serve": _describe_kvcluster_serve,
    "kvcluster up": lambda: _refer_to("kvcluster serve"),
    "kvcluster run": lambda: _refer_to("kvcluster serve"),
    "kvcluster bench": _describe_etcd_benchmark,
    "apiserver serve": _describe_apiserver_serve,
    "apiserver envtest": lambda: _refer_to("apiserver serve"),
}
"""For each command that parses flags itself or passes them on, a function that returns the end of its section."""


class _OptionRecorder:
    """Takes the place of pytest's parser, which has no documented way to list its options."""

    def __init__(self) -> None:
        self.rows: list[list[str]] = []

    def getgroup(self, *_: str) -> _OptionRecorder:
        return self

    def addoption(self, name: str, *, metavar: str, help: str, **_: object) -> None:
        self.rows.append([f"`{name}={metavar}`", format_text(help)])


def _build_pytest_page(guide: str) -> str:
    recorder = _OptionRecorder()
    pytest_plugin.pytest_addoption(recorder, None)
    return format_page(
        "The options that kvcluster adds to `pytest`",
        "Write each option with `=`, because pytest could take a separate value for the path of a test.\n"
        "`-p no:kvcluster` disables the plugin.",
        f"Guide: {guide}. See also [the fixtures and their markers](../fixtures.md).",
        format_table(("option", "description"), recorder.rows),
    )
