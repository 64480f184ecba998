"""Divides the flags or the subcommands of a command into the sections of its --help.

Only --help imports this module. The tables of sections are in `help_sections.py` of both command lines.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Mapping

from kvcluster.support.configuration.go_flags import Value

UNGROUPED = "Ungrouped"
"""The title of the section for entries that the table lacks. They are still shown, and a test reports them."""
COMMON = "Common options"
"""--help shows the sections of flags whose title begins with these words. --help-all shows all sections."""
WIDTH = 78
"""The width of click's help on a terminal with 80 columns."""


def divide_into_sections[T](entries: Mapping[str, T], sections: Mapping[str, str]) -> dict[str, list[T]]:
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


def select_common[T](sections: Mapping[str, T]) -> tuple[dict[str, T], str]:
    """Returns the sections that --help shows, and a sentence that refers to --help-all for the others."""
    common = {title: section for title, section in sections.items() if title.startswith(COMMON)}
    other_titles = [title for title in sections if title not in common]
    return common, f"Use --help-all for more options: {'; '.join(other_titles)}."


def _wrap(text: str, indent: int = 0) -> str:
    margin = " " * indent
    return textwrap.fill(
        text, WIDTH, initial_indent=margin, subsequent_indent=margin, break_on_hyphens=False, break_long_words=False
    )


def format_flags(
    supported: Mapping[str, tuple[Value, str]],
    sections: Mapping[str, str],
    ignored: Iterable[str],
    rejected: Mapping[str, str],
    *,
    shows_all: bool,
) -> list[str]:
    """Returns the lines of --help for flags in Go's notation.

    Args:
        supported: The default and the description of each flag that has an effect.
        sections: The sections of the supported flags, as for `divide_into_sections`.
        ignored: The names of the flags that are accepted without effect.
        rejected: The reason for each flag that is not supported.
        shows_all: True for --help-all. Otherwise, only the common flags are shown.
    """
    entries = {}
    for name, (default, description) in supported.items():
        shown = str(default).lower() if isinstance(default, bool) else default
        heading = f"  --{name}"
        if shown not in ("", "false"):
            heading += f" (default {shown})"
        entries[name] = f"{heading}\n{_wrap(description, indent=6)}"

    divided = divide_into_sections(entries, sections)
    divided["Accepted without effect"] = [_wrap(" ".join(f"--{name}" for name in ignored), indent=2)]
    divided["Not supported"] = [f"  --{name}: {reason}" for name, reason in rejected.items()]
    footer = []
    if not shows_all:
        divided, hint = select_common(divided)
        footer = ["", _wrap(hint)]

    lines = []
    for title, section in divided.items():
        lines += ["", f"{title}:", *section]
    return lines + footer
