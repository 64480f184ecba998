"""Parses command lines in Go's notation, for `kvcluster serve` and `apiserver serve`.

    --name=value  --name value      a flag with a value
    --name  --name=false            a switch; it never takes the next argument

No library parser supports this notation, and importing one would slow down startup.

Upstream: Go's package flag, which etcd uses, and spf13/pflag, which Kubernetes uses.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator

from kvcluster.support.errors import ConfigError

Value = str | int | bool

GO_BOOLEANS = {
    **dict.fromkeys(("1", "t", "T", "true", "True", "TRUE"), True),
    **dict.fromkeys(("0", "f", "F", "false", "False", "FALSE"), False),
}
"""The values that Go's strconv.ParseBool accepts."""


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
    if raw not in GO_BOOLEANS:
        raise ConfigError(f'{location}: expected true or false, not "{raw}"')
    return GO_BOOLEANS[raw]


def parse_int(location: str, raw: str) -> int:
    """Parses an integer as Go does: 0x10 and 020 are 16. `location` prefixes the error message. Raises ConfigError."""
    try:
        return int(raw, 8 if re.fullmatch(r"[+-]?0[0-9_]+", raw) else 0)
    except ValueError:
        raise ConfigError(f'{location}: expected a number, not "{raw}"') from None
