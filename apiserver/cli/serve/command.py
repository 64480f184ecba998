"""The entry point of `apiserver serve`: parses the flags, then prints the help or runs the server (serving.py)."""

import sys
from collections.abc import Sequence

from apiserver.cli.serve.flags import help_text, parse_flags
from kvcluster.support.errors import ConfigError
from kvcluster.support.terminal import echo
lazy from apiserver.cli.serve.serving import run_serve


def main_serve(arguments: Sequence[str]) -> int:
    """Runs `apiserver serve` with these flags. Returns the exit code; 2 for an invalid flag."""
    try:
        options, ignored = parse_flags(arguments)
    except ConfigError as error:
        echo(f"apiserver: {error}", file=sys.stderr)
        return 2
    shows_help = options.shows_help or options.shows_all_help
    if shows_help or options.shows_version:
        text = help_text(shows_all=options.shows_all_help) if shows_help else f"Kubernetes v{options.release}"
        echo(f"{text}\n", end="")  # in one write, because `head` may close the pipe
        return 0
    return run_serve(options, ignored)
