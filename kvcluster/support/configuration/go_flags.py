"""Parses command lines in Go's notation, for `kvcluster serve` and `apiserver serve`.

    --name=value  --name value      a flag with a value
    --name  --name=false            a switch; it never takes the next argument

No library parser supports this notation, and importing one would slow down startup.

Upstream: Go's package flag, which etcd uses, and spf13/pflag, which Kubernetes uses.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable, Iterable, Iterator, Mapping

from kvcluster.support.errors import ConfigError

Value = str | int | bool

_TRUE, _FALSE = ("1", "t", "T", "true", "TRUE", "True"), ("0", "f", "F", "false", "FALSE", "False")


def read_flags(
    arguments: Iterable[str], split: Callable[[str], tuple[str, str | None]], is_switch: Callable[[str], bool]
) -> Iterator[tuple[str, str]]:
    """Yields the name and the value of each flag. Raises ConfigError.

    Args:
        arguments: The command line, without the command.
        split: Returns the name in an argument, and the value if the argument has one. It rejects unknown flags.
        is_switch: Returns whether the flag with this name is true if it has no value.
    """
    remaining = iter(arguments)
    for argument in remaining:
        name, value = split(argument)
        if value is None:
            value = "true" if is_switch(name) else next(remaining, None)
        if value is None:
            raise ConfigError(f"--{name} needs a value")
        yield name, value


def parse_bool(location: str, raw: str) -> bool:
    """Parses a boolean as Go does. `location` prefixes the error message. Raises ConfigError."""
    if raw not in _TRUE and raw not in _FALSE:
        raise ConfigError(f'{location}: expected true or false, not "{raw}"')
    return raw in _TRUE


def parse_int(location: str, raw: str) -> int:
    """Parses an integer as Go does: 0x10 and 020 are 16. `location` prefixes the error message. Raises ConfigError."""
    try:
        return int(raw, 8 if re.fullmatch(r"[+-]?0[0-9_]+", raw) else 0)
    except ValueError:
        raise ConfigError(f'{location}: expected a number, not "{raw}"') from None


def format_flags(
    supported: Mapping[str, tuple[Value, str]], ignored: Iterable[str], rejected: Mapping[str, str]
) -> list[str]:
    """Returns the lines of --help. `supported` has defaults and descriptions, and `rejected` has reasons."""
    lines = []
    for name, (default, description) in supported.items():
        shown = str(default).lower() if isinstance(default, bool) else default
        lines += [f"  --{name}" + (f" (default {shown})" if shown not in ("", "false") else ""), f"      {description}"]
    names = " ".join(f"--{name}" for name in ignored)
    lines += ["", "Accepted without effect:"]
    lines += textwrap.wrap(names, 100, initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)
    return [*lines, "", "Not supported:", *(f"  --{name}: {reason}" for name, reason in rejected.items())]
