"""Command-line flags declared as configuration fields, with the type, default and help text in one place.

    class ServerConfig(NamedTuple):
        max_events: Annotated[int, Flag("Maximum number of events to keep.")] = 50_000
        audit: AuditConfig = AuditConfig()

    settings_of(ServerConfig)        every flag, with those of AuditConfig, for parsers and help texts
    build(ServerConfig, values)      the configuration for these values of flags
    arguments_of(config)             the command line that gives another process this configuration

A configuration is a class that can be created without arguments. Fields without a Flag are for callers in Python only.

Upstream: etcd's pkg/flags.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, NamedTuple, get_origin, get_type_hints

from kvcluster.support.configuration.go_durations import parse_duration_ns
from kvcluster.support.errors import ConfigError


class FlagCodec(NamedTuple):
    """The parser and the formatter of a flag's value."""

    parse: Callable[[str, str], Any]
    """The parser, which takes a flag's name and argument. It raises ConfigError, which names the flag."""
    write: Callable[[Any], str]
    """The formatter, the inverse of `parse`."""
    is_list: bool = False
    """Whether the value has items that are separated by commas. The items of a repeated flag accumulate."""


class Flag(NamedTuple):
    """Declares a flag for the field that it annotates. The flag has the field's type and default."""

    help: str
    codec: FlagCodec | None = None
    """The parser and formatter; None for a string, number or boolean. A tuple field without a FlagCodec is a repeatable
    flag.
    """
    name: str = ""
    """The name without leading dashes. The default is derived from the field: max-events for max_events."""
    min: int | None = None
    max: int | None = None
    metavar: str | None = None
    """The placeholder of the value in --help. The default is its type."""
    alias: str = ""
    """An alias of the name, for a flag with a value."""
    envvar: str = ""
    """The environment variable that is used if the flag is not given, in commands built with click."""


class Setting(NamedTuple):
    """A flag, with the type and the default of its field."""

    flag: Flag
    kind: Any
    default: Any

    @property
    def default_argument(self) -> Any:
        """The default as a parser would return it: a string if the flag has a custom parser."""
        return self.default if self.flag.codec is None else self.flag.codec.write(self.default)

    def parse(self, given: Any) -> Any:
        """Converts the argument parser's result to the field's value. Raises ConfigError."""
        name = self.flag.name
        codec = self.flag.codec
        minimum = self.flag.min
        if codec is None:
            return tuple(given) if get_origin(self.kind) is tuple else given
        value = codec.parse(name, ",".join(given) if isinstance(given, list | tuple) else given)
        if minimum is not None and value < minimum:
            raise ConfigError(f"--{name}: {given} is less than {codec.write(minimum)}")
        return int(value) if self.kind is int else value

    def arguments(self, value: Any) -> list[str]:
        """Returns the command-line arguments that set this flag to a value."""
        name, codec = self.flag.name, self.flag.codec
        if isinstance(value, bool):
            return [f"--{name}" if value else f"--no-{name}"]
        values = (
            value if codec is None and isinstance(value, tuple) else [value if codec is None else codec.write(value)]
        )
        return [f"--{name}={argument}" for argument in values]


@cache
def _fields_of(config: Callable[[], Any]) -> dict[str, Setting | type]:
    """Returns the fields of a configuration that have flags, or are configurations themselves."""
    fields: dict[str, Setting | type] = {}
    defaults = config()
    for field, kind in get_type_hints(config, include_extras=True).items():
        for flag in getattr(kind, "__metadata__", ()):
            named = flag._replace(name=flag.name or field.replace("_", "-"))
            fields[field] = Setting(named, kind.__origin__, getattr(defaults, field))
        if hasattr(kind, "_fields") and settings_of(kind):
            fields[field] = kind
    return fields


def settings_of(config: type) -> dict[str, Setting]:
    """Returns all settings of a configuration, by flag name."""
    settings: dict[str, Setting] = {}
    for setting in _fields_of(config).values():
        settings |= {setting.flag.name: setting} if isinstance(setting, Setting) else settings_of(setting)
    return settings


def build[T](config: Callable[..., T], values: Mapping[str, Any]) -> T:
    """Builds a configuration from values by flag name. Raises ConfigError."""
    fields: dict[str, Any] = {}
    for field, setting in _fields_of(config).items():
        if not isinstance(setting, Setting):
            fields[field] = build(setting, values)
        elif setting.flag.name in values:
            fields[field] = setting.parse(values[setting.flag.name])
    return config(**fields)


def arguments_of(config: Any) -> list[str]:
    """Returns the flags that give another process this configuration. Defaults are omitted."""
    arguments: list[str] = []
    kind: Callable[..., Any] = type(config)
    for field, setting in _fields_of(kind).items():
        value = getattr(config, field)
        if not isinstance(setting, Setting):
            arguments += arguments_of(value)
        elif value != setting.default:
            arguments += setting.arguments(value)
    return arguments


def repr_non_defaults(config: Any) -> str:
    """Returns the `repr` of a NamedTuple without the fields that have their defaults."""
    changed = {name: value for name, value in config._asdict().items() if value != config._field_defaults.get(name)}
    return f"{type(config).__name__}({', '.join(f'{name}={value!r}' for name, value in changed.items())})"


def split_list(argument: str) -> tuple[str, ...]:
    """Splits a comma-separated list, and drops spaces and empty items."""
    return tuple(item.strip() for item in argument.split(",") if item.strip())


def parse_duration(flag: str, argument: str) -> float:
    """Parses a Go duration such as "1h30m" or "500ms" into seconds. 0 needs no unit. Raises ConfigError."""
    nanoseconds = parse_duration_ns(argument)
    if nanoseconds is None or nanoseconds < 0:
        raise ConfigError(f'--{flag}: "{argument}" is not a duration; expected for example 500ms, 10s, 5m or 1h30m')
    return nanoseconds / 10**9


def format_duration(seconds: float) -> str:
    """Formats a duration as Go does, such as 1h0m0s."""
    minutes, seconds = divmod(seconds, 60)
    hours, minutes = divmod(int(minutes), 60)
    rest = f"{seconds:f}".rstrip("0").rstrip(".")
    return (f"{hours}h" if hours else "") + (f"{minutes}m" if hours or minutes else "") + f"{rest}s"


LIST = FlagCodec(lambda _, argument: split_list(argument), ",".join, is_list=True)
"""A comma-separated list of strings."""
DURATION = FlagCodec(parse_duration, format_duration)
"""A duration in seconds, written like 1h30m."""
