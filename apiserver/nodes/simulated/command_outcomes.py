"""Predicts the run time and exit code of a container from its command. Pure functions.

    sleep 5                        exits after 5 s
    sleep infinity, nginx          runs forever, as other servers do
    true, exit 3                   exits at once
    sh -c "sleep 5 && exit 1"      exits after 5 s with exit code 1
    ./my-binary, sh -c "if …"      unknown

In shell scripts, only command lists and infinite loops are understood, and only up to MAX_SCRIPT characters.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from math import inf
from typing import NamedTuple

from apiserver.nodes.runtime import short_name

_SHELLS = frozenset(("sh", "bash", "ash", "dash", "zsh"))
_SERVERS = frozenset(
    (
        "pause", "nginx", "httpd", "apache2", "caddy", "haproxy", "envoy", "traefik", "redis", "redis-server", "memcached",
        "postgres", "mysql", "mysqld", "mariadb", "mongo", "mongod", "rabbitmq", "registry",
    )
)  # fmt: skip
_SHORT_LIVED_COMMANDS = frozenset(
    (
        "true", ":", "echo", "printf", "date", "hostname", "id", "ls", "pwd", "uname", "whoami", "touch", "mkdir", "rm",
        "cp", "mv", "ln", "chmod", "chown", "cd", "export", "set", "trap", "wait",
    )
)  # fmt: skip
MAX_SCRIPT = 4096
"""The outcome of a longer script counts as unknown. The scripts that can be recognized are a few commands long."""
_UNITS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
_DURATION = re.compile(r"(\d+\.?\d*|\.\d+)([smhd]?)")
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_IGNORED = re.compile(r"(?m)(?:^|(?<=\s))#.*$|\\\n|\d*(?:>>?|<)(?:&\d|\s*[^\s;|&]+)")
"""Matches comments, line continuations and redirections in a script."""
_INFINITE_LOOP = re.compile(r"while\s+(true|:|\[\s*1\s*\])|until\s+false")
_LOOP_EXITS = frozenset(("break", "exit", "return"))


class Exit(NamedTuple):
    """How a process exits: `after_s` seconds after its start, or never with inf.

    An empty `reason` is derived from the exit code.
    """

    after_s: float
    exit_code: int = 0
    reason: str = ""


ENDLESS = Exit(inf)


def predict_exit(image: str, words: Sequence[str]) -> Exit | None:
    """Predicts a container's exit, or returns None. `words` are command and args, or () for the image's entrypoint."""
    return _exit_of(tuple(words) or (short_name(image),))


def _exit_of(words: tuple[str, ...]) -> Exit | None:
    binary, arguments = words[0].rpartition("/")[2], words[1:]
    if binary in _SERVERS:
        return ENDLESS
    if binary in _SHORT_LIVED_COMMANDS or (binary == "env" and not arguments):
        return Exit(0.0)
    if binary == "false":
        return Exit(0.0, 1)
    if binary == "exit":
        is_code = arguments and arguments[0].isdecimal() and len(arguments[0]) < 10
        return Exit(0.0, int(arguments[0]) & 255) if is_code else None
    if binary == "sleep":
        return _sleep(arguments)
    if binary == "tail" and any(argument.startswith(("-f", "-F", "--follow")) for argument in arguments):
        return ENDLESS
    if binary in _SHELLS and len(arguments) > 1 and re.fullmatch(r"-[a-z]*c", arguments[0]):
        return _run_script(arguments[1])
    return None


def _sleep(arguments: Sequence[str]) -> Exit | None:
    total_s = 0.0
    for argument in arguments:
        match = _DURATION.fullmatch(argument)
        if match is None:
            return ENDLESS if argument in ("infinity", "inf") else None
        total_s += float(match[1]) * _UNITS[match[2]]
    return Exit(total_s) if arguments else None


def _run_script(script: str) -> Exit | None:
    if len(script) > MAX_SCRIPT:
        return None
    after_s, exit_code = 0.0, 0
    commands = _commands(script)
    for operator, words in commands:
        if (operator == "&&" and exit_code) or (operator == "||" and not exit_code):
            continue
        if words == ["exit"]:
            break
        if _INFINITE_LOOP.match(" ".join(words)):
            return ENDLESS if all(_LOOP_EXITS.isdisjoint(later) for _, later in commands) else None
        outcome = _exit_of(tuple(words[1:] if words[0] == "exec" and len(words) > 1 else words))
        if outcome is None:
            return None
        after_s, exit_code = after_s + outcome.after_s, outcome.exit_code
        if words[0] in ("exit", "exec") or after_s == inf:
            break
    return Exit(after_s, exit_code)


def _commands(script: str) -> Iterator[tuple[str, list[str]]]:
    """Yields the commands of a script without assignments, each with the preceding operator (;, &&, ||, | or &)."""
    cleaned = _IGNORED.sub("", script).strip().replace("\n", ";")
    lexer = shlex.shlex(cleaned, posix=True, punctuation_chars=";&|")
    lexer.commenters = ""
    operator, words = ";", list[str]()
    try:
        for token in (*lexer, ";"):
            if not token or token.strip(";&|"):
                if words or not _ASSIGNMENT.match(token):
                    words.append(token)
                continue
            if words:
                yield operator, words
            operator, words = token, []
    except ValueError:  # unbalanced quotes
        yield ";", ["exit", "2"]
