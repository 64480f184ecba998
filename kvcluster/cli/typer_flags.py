"""Generates typer options from configuration classes: each field declared with a Flag becomes an option.

It also adds --version to both CLIs.
"""

from __future__ import annotations

import inspect
import platform
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Annotated, Any, get_args, get_origin

import typer

from kvcluster.configuration.settings import Setting, build, settings_of
from kvcluster.errors import ConfigError
from kvcluster.terminal import echo
from kvcluster.version import build_version


def _name_of(flag: str) -> str:
    """Returns the parameter name for a flag."""
    return flag.replace("-", "_")


def reject_blank(argument: str) -> str:
    """Rejects an empty argument, such as an unset shell variable, which typer would read as the current directory."""
    if not argument.strip():
        raise typer.BadParameter("must not be empty")
    return argument


def _parameter(setting: Setting) -> inspect.Parameter:
    """Builds the parameter that typer turns into the setting's flag."""
    help_text, codec, name, minimum, maximum, metavar, alias, envvar = setting.flag
    kind = str if codec else setting.kind
    default = setting.default_argument
    parser = None
    if codec and codec.is_list:
        kind, default, metavar = list[str], [default] if default else [], metavar or "TEXT"
    elif get_origin(kind) is tuple:
        if get_args(kind)[0] in (Path, str):
            parser, metavar = reject_blank, metavar or ("PATH" if get_args(kind)[0] is Path else "TEXT")
        kind, default = list[get_args(kind)[0]], list(default)  # type: ignore[misc]
    is_switch = isinstance(default, bool) and not default
    both = f"--{name}/--no-{name}" if kind in (bool, bool | None) and not is_switch else f"--{name}"
    spellings = [both, f"--{alias}"] if alias else [both]
    option = typer.Option(
        *spellings, help=help_text, metavar=metavar, min=None if codec else minimum, max=maximum, parser=parser,
        envvar=envvar or None, show_envvar=True,
    )  # fmt: skip
    return inspect.Parameter(
        _name_of(name), inspect.Parameter.KEYWORD_ONLY, default=default, annotation=Annotated[kind, option]
    )


def with_flags(command: Callable[..., None]) -> Callable[..., None]:
    """Replaces each configuration parameter of a command by the flags of its fields. Apply it below typer's decorator."""
    parameters = inspect.signature(command, eval_str=True).parameters
    configurations = {name: each.annotation for name, each in parameters.items() if hasattr(each.annotation, "_fields")}

    def expand() -> Iterator[inspect.Parameter]:
        for name, parameter in parameters.items():
            if name in configurations:
                yield from map(_parameter, settings_of(configurations[name]).values())
            else:
                yield parameter

    def run(**values: Any) -> None:
        for name, kind in configurations.items():
            given = {flag: values.pop(_name_of(flag)) for flag in settings_of(kind)}
            try:
                values[name] = build(kind, given)
            except ConfigError as error:
                raise typer.BadParameter(str(error)) from error
        command(**values)

    return with_parameters(run, expand(), command.__name__, command.__doc__)


def with_parameters(
    command: Callable[..., None], parameters: Iterable[inspect.Parameter], name: str, help_text: str | None
) -> Callable[..., None]:
    """Gives a function the signature, name and help text that typer sees. It receives the parameters as keywords."""
    expanded = [parameter.replace(kind=inspect.Parameter.KEYWORD_ONLY) for parameter in parameters]
    command.__name__, command.__doc__ = name, help_text
    command.__signature__ = inspect.Signature(expanded)  # type: ignore[attr-defined]
    command.__annotations__ = {parameter.name: parameter.annotation for parameter in expanded}
    return command


def add_version_flag(app: typer.Typer, served: Callable[[], str]) -> None:
    """Adds --version to a CLI. `served` returns the name and version of the API that it implements."""

    def show(is_set: bool) -> None:
        if is_set:
            echo(f"{build_version()} ({served()}, Python {platform.python_version()})")
            raise typer.Exit

    def common(
        version: bool = typer.Option(
            False, "--version", callback=show, is_eager=True, help="Show the version and exit."
        ),
    ) -> None:
        pass

    app.callback()(common)
