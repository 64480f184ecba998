"""Formats the commands that messages suggest, so that they can be pasted into sh, bash and zsh.

Explain a command in a sentence, and never in a comment: an interactive zsh takes the words after `#` for arguments.
"""

from __future__ import annotations

import os
import shlex


def format_command(*words: str | os.PathLike[str]) -> str:
    """Returns a command line, or a part of one, from which a shell reads exactly these words."""
    return " ".join(_quote(os.fspath(word)) for word in words)


def format_export(name: str, value: str | os.PathLike[str]) -> str:
    """Returns the command that sets an environment variable."""
    return f"export {name}={format_command(value)}"


def _quote(word: str) -> str:
    quoted = shlex.quote(word)
    # zsh replaces "=name" with the path of that program. In the value of a variable, it does so after each colon too.
    if quoted == word and (word.startswith("=") or ":=" in word):
        return f"'{word}'"
    return quoted
