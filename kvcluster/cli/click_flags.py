"""What both command lines add to click: options from configuration classes, --version, and the style of --help."""

from __future__ import annotations

import functools
import platform
import re
import sys
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

import click
from click.core import ParameterSource

from kvcluster.cli.signals import Lifetime, handling_signals
from kvcluster.errors import ConfigError
from kvcluster.support.configuration.settings import Setting, build, settings_of
from kvcluster.support.terminal import echo
from kvcluster.version import build_version
lazy from kvcluster.support.configuration import flag_help

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

PASS_ON_UNKNOWN = {"ignore_unknown_options": True, "allow_extra_args": True}
"""The context settings of a command that finds all other arguments in `context.args`."""

_SHOWS_ALL = "kvcluster.shows_all"
"""The key in `context.meta` that --help-all sets."""
_FLAG = re.compile(r"--\w[\w-]*")
_UNBREAKABLE_HYPHEN = "\N{NON-BREAKING HYPHEN}"


def _protect_flags(text: str) -> str:
    return _FLAG.sub(lambda flag: flag[0].replace("-", _UNBREAKABLE_HYPHEN), text)


class _HelpFormatter(click.HelpFormatter):
    """Keeps the name of a flag in one line. click breaks lines at any hyphen, and has no setting against that."""

    def write_text(self, text: str) -> None:
        super().write_text(_protect_flags(text))

    def write_dl(self, rows: Iterable[tuple[str, str]], col_max: int = 30, col_spacing: int = 2) -> None:
        super().write_dl([(term, _protect_flags(description)) for term, description in rows], col_max, col_spacing)

    def getvalue(self) -> str:
        return super().getvalue().replace(_UNBREAKABLE_HYPHEN, "-")


class _Context(click.Context):
    formatter_class = _HelpFormatter


def _write_sections(
    formatter: click.HelpFormatter, rows: Mapping[str, tuple[str, str]], sections: Mapping[str, str], *, shows_all: bool
) -> None:
    """Writes the rows of flags or subcommands, which are given by name, under the titles of their sections."""
    divided = flag_help.divide_into_sections(rows, sections)
    hint = ""
    if not shows_all:
        divided, hint = flag_help.select_common(divided)
    for title, section in divided.items():
        with formatter.section(title):
            formatter.write_dl(section)
    if hint:
        formatter.write_paragraph()
        formatter.write_text(hint)


def _show_all_help(context: click.Context, _: click.Parameter, is_set: bool) -> None:
    if is_set and not context.resilient_parsing:
        context.meta[_SHOWS_ALL] = True
        echo(f"{context.get_help()}\n", end="")  # in one write, because `head` may close the pipe
        context.exit()


class Command(click.Command):
    """A command that rejects a repeated flag which takes a single value. click would ignore all values but the last.

    Args:
        lifetime: How the command ends, or a function that derives that from the values of its parameters.
    """

    context_class = _Context

    def __init__(
        self,
        *arguments: Any,
        lifetime: Lifetime | Callable[[Mapping[str, Any]], Lifetime] = Lifetime.FINITE,
        **attributes: Any,
    ) -> None:
        super().__init__(*arguments, **attributes)
        self._lifetime = lifetime
        if self.add_help_option:
            # Every command accepts the flag, but only a --help that leaves options out mentions it.
            help_all = click.Option(
                ["--help-all"], is_flag=True, is_eager=True, expose_value=False, hidden=True, callback=_show_all_help
            )
            self.params.append(help_all)

    def find_lifetime(self, context: click.Context) -> Lifetime:
        """Returns how the command ends with the flags of `context`."""
        return self._lifetime(context.params) if callable(self._lifetime) else self._lifetime

    def invoke(self, ctx: click.Context) -> Any:
        prog = ctx.find_root().command.name or ""
        with handling_signals(self.find_lifetime(ctx), prog):
            return super().invoke(ctx)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        _, _, given = self.make_parser(ctx).parse_args(list(args))
        for parameter in given:
            takes_one_value = isinstance(parameter, click.Option) and not parameter.is_flag and not parameter.multiple
            if takes_one_value and given.count(parameter) > 1 and not ctx.resilient_parsing:
                ctx.fail(f"{parameter.opts[0]} takes one value, but is given {given.count(parameter)} times.")
        return super().parse_args(ctx, args)


class CommandWithSections(Command):
    """A command with many flags. --help shows the common ones, and --help-all shows all of them in sections.

    Args:
        sections: A table of `help_sections.py`, with the names of the flags.
    """

    def __init__(self, *arguments: Any, sections: Mapping[str, str], **attributes: Any) -> None:
        super().__init__(*arguments, **attributes)
        self.sections = sections

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows = {}
        for parameter in self.get_params(ctx):
            row = parameter.get_help_record(ctx)
            if isinstance(parameter, click.Option) and row is not None:
                rows[parameter.opts[0].removeprefix("--")] = row
        _write_sections(formatter, rows, self.sections, shows_all=_SHOWS_ALL in ctx.meta)


class Group(Command, click.Group):
    """A command with subcommands. Its --help shows the whole first sentence of each subcommand's help.

    Args:
        sections: A table of `help_sections.py`, with the names of the subcommands. Without it, --help lists the
            subcommands in the order of their definition.
    """

    command_class = Command
    group_class = type  # subgroups have this class, too

    def __init__(self, *arguments: Any, sections: Mapping[str, str] | None = None, **attributes: Any) -> None:
        super().__init__(*arguments, **attributes)
        self.sections = sections

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        name_width = max(map(len, self.commands))
        rows = {}
        for name, command in self.commands.items():
            # click would cut the summary off at the end of the line. Without a limit, a long summary is wrapped.
            summary = command.get_short_help_str(limit=sys.maxsize)
            rows[name] = name.ljust(name_width), summary  # the summaries of all sections start in the same column
        _write_sections(formatter, rows, self.sections or {"Commands": " ".join(rows)}, shows_all=True)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Rejects the options of a group that is also a command before a subcommand, which would ignore them."""
        name, command, rest = super().resolve_command(ctx, args)
        if ctx.resilient_parsing:  # the shell asks for completions
            return name, command, rest
        for parameter in self.params:
            if ctx.get_parameter_source(parameter.name or "") is ParameterSource.COMMANDLINE:
                ctx.fail(f"{parameter.opts[0]} has no effect before {name}.")
        return name, command, rest

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except ModuleNotFoundError as error:
            # An application, such as apiserver.explore, is a package that an installation may leave out.
            parent, _, _ = (error.name or "").rpartition(".")
            if parent not in ("kvcluster", "apiserver"):
                raise
            message = f"this command needs the package {error.name}, which is not part of this installation"
            echo(f"{parent}: {message}", file=sys.stderr)
            sys.exit(2)  # as for an invalid flag, because 1 is a verdict


def endless_with(flag: str) -> Callable[[Mapping[str, Any]], Lifetime]:
    """Returns the `lifetime` of a command that is endless with a flag such as "watch", and otherwise finite."""
    return lambda values: Lifetime.ENDLESS if values[flag] else Lifetime.FINITE


def option(*names: str, **attributes: Any) -> Decorator:
    """Like `click.option`, but --help shows the environment variable, and the default unless it is empty."""
    return click.option(
        *names, show_default=attributes.get("default") not in ("", [""]), show_envvar=True, **attributes
    )


def list_option(name: str, default: str, **attributes: Any) -> Decorator:
    """An option whose value has items that are separated by commas. If it is repeated, the items accumulate."""
    return option(name, default=[default], multiple=True, callback=lambda _, __, values: ",".join(values), **attributes)


def with_options(*options: Decorator) -> Decorator:
    """Combines decorators, as if they were written one below the other."""
    return lambda command: functools.reduce(lambda decorated, add: add(decorated), reversed(options), command)


def non_blank(argument: str) -> str:
    """Rejects an empty argument, such as an unset shell variable."""
    if not argument.strip():
        raise click.BadParameter("must not be empty")
    return argument


class _NonBlankPath(click.Path):
    """Rejects an empty path, which would mean the current directory."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(non_blank(str(value)), param, ctx)


PATH = _NonBlankPath(path_type=Path, readable=False)


def click_type(kind: Any, minimum: int | None = None, maximum: int | None = None) -> Any:
    """Returns the click type for an annotation, such as `int`, `Path | None` or a Literal."""
    if get_origin(kind) in (Union, UnionType):
        (kind,) = set(get_args(kind)) - {NoneType}
    if get_origin(kind) is Literal:
        return click.Choice(get_args(kind))
    if minimum is not None or maximum is not None:
        return (click.IntRange if kind is int else click.FloatRange)(minimum, maximum)
    return PATH if kind is Path else kind


def _parameter_name(flag: str) -> str:
    return flag.replace("-", "_")


def _option_of(setting: Setting) -> Decorator:
    flag, default = setting.flag, setting.default_argument
    spelling = f"--{flag.name}"
    attributes: dict[str, Any] = {"help": flag.help, "metavar": flag.metavar, "envvar": flag.envvar or None}
    if flag.codec and flag.codec.is_list:
        attributes["multiple"], default = True, [default] if default else []
    elif flag.codec:
        attributes["type"] = str
    elif get_origin(setting.kind) is tuple:
        item = get_args(setting.kind)[0]
        attributes |= {"multiple": True, "type": {Path: PATH, str: non_blank}.get(item, item)}
        attributes["metavar"] = flag.metavar or {Path: "PATH", str: "TEXT"}.get(item)
    elif setting.kind in (bool, bool | None):
        attributes["is_flag"] = True
        if default is not False:
            spelling += f"/--no-{flag.name}"
    else:
        attributes["type"] = click_type(setting.kind, flag.min, flag.max)
    aliases = [f"--{flag.alias}"] if flag.alias else []
    return option(spelling, *aliases, _parameter_name(flag.name), default=default, **attributes)


def with_flags(parameter: str, config: type, *, without: Collection[str] = ()) -> Decorator:
    """Gives a command an option for each field of a configuration class that is declared with a Flag.

    Args:
        parameter: The keyword argument in which the command receives the configuration.
        without: The names of flags to leave out. Their fields keep the default.
    """
    settings = {flag: setting for flag, setting in settings_of(config).items() if flag not in without}

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(command)
        def run(*arguments: Any, **values: Any) -> Any:
            try:
                values[parameter] = build(config, {flag: values.pop(_parameter_name(flag)) for flag in settings})
            except ConfigError as error:
                raise click.BadParameter(str(error)) from error
            return command(*arguments, **values)

        return with_options(*map(_option_of, settings.values()))(run)

    return decorate


def version_option(served: Callable[[], str]) -> Decorator:
    """Adds --version to a command line. `served` returns the name and version of the API that it implements."""

    def show(context: click.Context, _: click.Parameter, is_set: bool) -> None:
        if is_set and not context.resilient_parsing:
            echo(f"{build_version()} ({served()}, Python {platform.python_version()})")
            context.exit()

    return option(
        "--version", is_flag=True, callback=show, is_eager=True, expose_value=False, help="Show the version and exit."
    )
