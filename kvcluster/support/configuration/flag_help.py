"""Divides the flags or the subcommands of a command into the sections of its --help.

Only --help imports this module. The tables of sections are in `help_sections.py` of both command lines.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Mapping
from typing import TypeVar

from kvcluster.support.configuration.go_flags import Value

T = TypeVar("T")

UNGROUPED = "Ungrouped"
"""The title of the section for entries that the table lacks. They are still shown, and a test reports them."""


def divide_into_sections(entries: Mapping[str, T], sections: Mapping[str, str]) -> dict[str, list[T]]:
    """Returns the entries of each section by its title, in the order of `sections`. Empty sections are left out.

    Args:
        entries: What --help shows for each flag or subcommand, by its name without dashes.
        sections: The names in each section, separated by white space, such as {"TLS": "cert-file key-file"}. Similar
            commands share one table, so a name without an entry is skipped.
    """
    remaining = dict(entries)
    divided: dict[str, list[T]] = {}
    for title, names in sections.items():
        for name in names.split():
            if name in remaining:
                divided.setdefault(title, []).append(remaining.pop(name))
    if remaining:
        divided[UNGROUPED] = list(remaining.values())
    return divided


def format_flags(
    supported: Mapping[str, tuple[Value, str]],
    sections: Mapping[str, str],
    ignored: Iterable[str],
    rejected: Mapping[str, str],
) -> list[str]:
    """Returns the lines of --help for flags in Go's notation.

    Args:
        supported: The default and the description of each flag that has an effect.
        sections: The sections of the supported flags, as for `divide_into_sections`.
        ignored: The names of the flags that are accepted without effect.
        rejected: The reason for each flag that is not supported.
    """
    entries = {}
    for name, (default, description) in supported.items():
        shown = str(default).lower() if isinstance(default, bool) else default
        heading = f"  --{name}"
        if shown not in ("", "false"):
            heading += f" (default {shown})"
        entries[name] = f"{heading}\n      {description}"

    lines = []
    for title, section in divide_into_sections(entries, sections).items():
        lines += [f"{title}:", *section, ""]
    names = " ".join(f"--{name}" for name in ignored)
    lines.append("Accepted without effect:")
    lines += textwrap.wrap(names, 100, initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)
    return [*lines, "", "Not supported:", *(f"  --{name}: {reason}" for name, reason in rejected.items())]
