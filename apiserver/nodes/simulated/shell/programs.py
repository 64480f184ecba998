"""The programs that a simulated container understands, such as echo, test and sleep.

A program is a function that takes its process and its arguments. It returns its status, or None if it does not
understand these arguments. The caller has paid for one pass over the arguments and their characters; a program pays
for any further work.
"""

from __future__ import annotations

import operator
import re
import time
from collections.abc import Callable
from itertools import takewhile
from math import inf

from apiserver.nodes.simulated.shell.arithmetic import INTEGER
from apiserver.nodes.simulated.shell.network_clients import NETWORK_CLIENTS
from apiserver.nodes.simulated.shell.process import (
    STDERR,
    STDIN,
    STDOUT,
    UNKNOWN,
    Dialect,
    Input,
    Missing,
    Process,
)

SERVER_IMAGES = frozenset(
    (
        "pause", "nginx", "httpd", "apache2", "caddy", "haproxy", "envoy", "traefik", "redis", "memcached", "postgres",
        "mysql", "mariadb", "mongo", "rabbitmq", "registry",
    )
)  # fmt: skip
"""The images whose entrypoint is assumed to run forever. A program of the same name may be a client, as `mysql` is."""
_SERVERS = {
    "pause": ("-v",),
    "nginx": ("-s", "-t", "-T", "-v", "-V"),
    "httpd": ("-k", "-t", "-v", "-V", "-S", "-M"),
    "apache2": ("-k", "-t", "-v", "-V", "-S", "-M"),
    "caddy": ("version", "validate", "fmt", "adapt", "reload", "stop", "hash-password"),
    "haproxy": ("-c", "-v", "-vv"),
    "envoy": ("validate", "--mode=validate"),
    "traefik": ("version", "healthcheck"),
    "redis-server": ("-v", "--test-memory"),
    "memcached": ("-V",),
    "postgres": ("-V", "-C", "--single"),
    "mysqld": ("-V", "--initialize", "--initialize-insecure", "--validate-config"),
    "mariadbd": ("-V", "--bootstrap"),
    "mongod": ("--repair", "--shutdown", "--fork"),
    "mongos": ("--fork",),
    "rabbitmq-server": ("-detached",),
    "registry": ("-v", "garbage-collect"),
}
"""The programs that are assumed to run forever, each with the arguments that make it exit, as `nginx -s quit` does."""
_READERS = frozenset(("head", "tail", "tee", "sort", "wc", "python", "python3", "node", "perl", "ruby", "zsh"))
"""The filters and interpreters that read their standard input if they have no arguments."""
_SHORT_LIVED = frozenset(
    (
        "[", "[[", "test", "echo", "printf", "date", "hostname", "id", "ls", "pwd", "uname", "whoami", "touch", "mkdir",
        "rm", "cp", "mv", "ln", "chmod", "chown", "cd", "env", "printenv", "cat", "seq", "grep", "head", "wc", "read",
        "export", "curl", "wget", "nslookup", "mysql", "mysqladmin", "mysqldump", "mariadb", "mariadb-admin", "mongo",
        "mongosh", "psql", "pg_isready", "pg_dump", "redis-cli", "rabbitmqctl", "sync", "getent", "valkey-cli",
    )
)  # fmt: skip
"""The programs that are no servers, even if their result is unknown."""

_UNITS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
_DURATION = re.compile(r"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)([smhd]?)")
_ECHO_FLAGS = re.compile(r"-[neE]+")
_GREP_FLAGS = re.compile(r"-[qsEFiwxov]+")
_LITERAL_PATTERN = re.compile(r"""[\w \t"':=,/@-]+""", re.A)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "\\": "\\"}
_DATE_FORMAT = re.compile(r"\+(?:[^%\0\ud800-\udfff]|%[YmdHMSFTabeZz%s])*")
_DECIMAL = re.compile(r"[-+]?[0-9]{1,18}")
"""An operand of `test`. Unlike in arithmetic, a leading zero means nothing, as in curl's status 000."""
NUMERIC_TESTS = {
    "-eq": operator.eq,
    "-ne": operator.ne,
    "-lt": operator.lt,
    "-le": operator.le,
    "-gt": operator.gt,
    "-ge": operator.ge,
}


def run_program(process: Process, words: list[str]) -> int:
    """Returns the status of a program, which is assumed if the program is not understood."""
    name, command = words[0].rpartition("/")[2], " ".join(words)
    if name in _SERVERS and {"--version", "--help", *_SERVERS[name]}.isdisjoint(words):
        process.run.assume(f"{process.run.quote(command)} runs until it is stopped")
        process.wait_until(inf)
    stdin = process.files.get(STDIN)
    if isinstance(stdin, Input) and not stdin.text and not stdin.is_complete and _reads_stdin(name, words[1:]):
        process.wait_until(inf)
    if name in _PROGRAMS and is_standard(words[0]):
        status = _PROGRAMS[name](process, words[1:])
        if status and name in NETWORK_CLIENTS:  # No password helps, so `-a "$(cat /password)"` must not end a wait.
            process.run.guess_count = process.earlier_guesses
        if status is not None:
            return status
    if name not in _SHORT_LIVED:
        process.run.may_serve = True
        receiver = process.run.receiver
        process.run.server_delays_trap = receiver is not None and bool(receiver.term_trap)
    process.write_unknown_output()
    return process.run.guess_status(command, is_condition=process.depth == process.condition_depth)


def _reads_stdin(name: str, arguments: list[str]) -> bool:
    """Returns whether a program that is not interpreted is certain to wait for input first."""
    if name == "read":
        return not any(argument.startswith("-") and argument != "-r" for argument in arguments)
    return not arguments and name in _READERS


def is_standard(path: str) -> bool:
    """Returns whether a path names a program of the system, as `/bin/test` does, and `./test` does not."""
    return path.rpartition("/")[0] in ("", "/bin", "/usr/bin", "/usr/local/bin", "/sbin", "/busybox")


def _unescape(process: Process, text: str) -> str:
    process.run.budget.spend(items=1 + text.count("\\"))
    return re.sub(r"\\(.)", lambda match: _ESCAPES.get(match[1], UNKNOWN), text, flags=re.DOTALL)


def _echo(process: Process, arguments: list[str]) -> int:
    # The echo of dash always interprets backslashes, and its only option is -n. The others need -e.
    options = ""
    if process.dialect is Dialect.DASH:
        options = "e"
        if arguments[:1] == ["-n"]:
            options, arguments = "en", arguments[1:]
    else:
        flags = list(takewhile(_ECHO_FLAGS.fullmatch, arguments))
        options, arguments = "".join(flags), arguments[len(flags) :]
    text = " ".join(arguments)
    if process.dialect is Dialect.ANY and ("e" in options or "\\" in text):
        process.run.assume("`echo` treats backslashes as it does in bash")
    if "e" in options:
        text = _unescape(process, text)
    process.write(text if "n" in options else f"{text}\n")
    return 0


def _printf(process: Process, arguments: list[str]) -> int | None:
    if not arguments or arguments[0].startswith("-") or UNKNOWN in arguments[0]:
        return None
    budget = process.run.budget
    budget.spend(items=arguments[0].count("%"))
    pieces, values = re.split(r"(%.?)", arguments[0]), arguments[:0:-1]
    texts = []
    while True:  # The format is used again until no value is left.
        remaining = len(values)
        budget.spend(entries=len(pieces), characters=len(arguments[0]))
        for piece in pieces:
            if piece in ("%s", "%d"):
                if piece == "%d" and values and not INTEGER.fullmatch(values[-1]):
                    return None
                value = values.pop() if values else ""
                texts.append(value if piece == "%s" else str(int(value or 0)))
            elif piece == "%%":
                texts.append("%")
            elif piece.startswith("%"):
                return None
            else:
                texts.append(_unescape(process, piece))
        if len(values) in (0, remaining):
            process.write("".join(texts))
            return 0


def _test(process: Process, arguments: list[str]) -> int | None:
    if any(UNKNOWN in argument for argument in arguments):
        return None
    match arguments:
        case []:
            is_true = False
        case [text] | ["-n", text]:
            is_true = text != ""
        case ["-z", text]:
            is_true = text == ""
        case ["-e" | "-f" | "-r" | "-s" as sign, path]:
            content = process.find_file(path)
            if content is None or (content == UNKNOWN and sign in ("-r", "-s")):
                return None
            is_true = content is not Missing.FILE and (sign != "-s" or content != "")
        case [left, "=" | "!=" as sign, right]:
            is_true = (left == right) == (sign == "=")
        case [left, "==", right] if process.dialect in (Dialect.BASH, Dialect.BUSYBOX):
            is_true = left == right
        case [left, sign, right] if sign in NUMERIC_TESTS:
            if _DECIMAL.fullmatch(left) and _DECIMAL.fullmatch(right):
                is_true = NUMERIC_TESTS[sign](int(left), int(right))
            elif all(re.fullmatch(r"\s*[-+]?[0-9]+\s*", number) for number in (left, right)):
                return None
            else:
                process.write("test: integer expected\n", STDERR)
                return 2
        case ["!", *rest] if len(rest) <= 3:
            status = _test(process, rest)
            return 1 - status if status in (0, 1) else status
        case [sign, _] if sign in ("=", "!=", *NUMERIC_TESTS):  # An unquoted variable was empty.
            process.write(f"test: {sign}: unexpected operator\n", STDERR)
            return 2
        case _:
            return None
    return 0 if is_true else 1


def _bracket(process: Process, arguments: list[str]) -> int | None:
    if arguments[-1:] == ["]"]:
        return _test(process, arguments[:-1])
    process.write("[: missing ]\n", STDERR)
    return 2


def _sleep(process: Process, arguments: list[str]) -> int | None:
    if not arguments:
        process.write("sleep: missing operand\n", STDERR)
        return 1
    process.run.budget.spend(items=len(arguments), characters=2 * sum(map(len, arguments)))
    total_s = 0.0
    for argument in arguments:
        if argument in ("infinity", "inf"):
            total_s = inf
        elif match := _DURATION.fullmatch(argument):
            total_s += float(match[1]) * _UNITS[match[2]]
        elif re.fullmatch(r"[a-z]*", argument):
            process.write(f"sleep: invalid time interval '{argument}'\n", STDERR)
            return 1
        else:
            return None
    process.wait_until(process.now_s + total_s)
    return 0


def _tail(process: Process, arguments: list[str]) -> int | None:
    if not any(argument.startswith(("-f", "-F", "--follow")) for argument in arguments):
        return None
    if arguments[-1] != "/dev/null":
        process.run.assume(f"{process.run.quote(' '.join(['tail', *arguments]))} finds its file, which stays empty")
    process.wait_until(inf)
    return 0


def _cat(process: Process, arguments: list[str]) -> int | None:
    contents = {path: process.find_file(path) for path in arguments if path not in ("-", "/dev/null", "/etc/hostname")}
    if any(content in (None, UNKNOWN) for content in contents.values()):
        return None
    status = 0
    for path in arguments or ["-"]:
        stdin = process.files.get(STDIN)
        content = contents.get(path)
        if content is Missing.FILE:
            process.write(f"cat: {path}: No such file or directory\n", STDERR)
            status = 1
        elif content is not None:
            process.write(content)
        elif path == "/etc/hostname":
            _hostname(process, [])
        elif path == "-" and isinstance(stdin, Input):
            process.write(stdin.text)
            stdin.text = ""
            if not stdin.is_complete:
                process.wait_until(inf)
    return status


def _tee(process: Process, arguments: list[str]) -> int | None:
    """Copies a known input to the termination message, the only file whose content matters after a command."""
    stdin, path = process.files.get(STDIN), process.run.environment.message_path
    if arguments not in ([path], ["-a", path]) or not isinstance(stdin, Input) or not stdin.is_complete:
        return None
    if UNKNOWN in stdin.text:
        return None
    text, stdin.text = stdin.text, ""
    process.write(text)
    child = process.fork()
    child.open_message_file(STDOUT, appends="-a" in arguments)
    child.write(text)
    return 0


def _grep(process: Process, arguments: list[str]) -> int | None:
    """Searches a known text for a literal string. An empty text, as after a failed `curl`, matches no pattern at all."""
    options = list(takewhile(_GREP_FLAGS.fullmatch, arguments))
    flags, stdin = "".join(options), process.files.get(STDIN)
    match arguments[len(options) :]:
        case [pattern] if isinstance(stdin, Input) and stdin.is_complete:
            text: str | None = stdin.text
        case [pattern, path]:
            text, stdin = process.read_file(path), None
        case _:
            return None
    if text is None or pattern.startswith("-"):
        return None
    process.run.budget.spend(characters=2 * len(text))
    is_literal = _LITERAL_PATTERN.fullmatch(pattern) and set(flags) <= set("-qsEF")
    if text and (UNKNOWN in text or not is_literal):
        return None
    if isinstance(stdin, Input):
        stdin.text = ""
    process.run.budget.spend(entries=text.count("\n"), characters=len(text) * len(pattern) // 8)
    matches = [line for line in text.split("\n") if pattern in line] if text else []
    if "q" not in flags:
        process.write("".join(f"{line}\n" for line in matches))
    return 0 if matches else 1


def _hostname(process: Process, arguments: list[str]) -> int | None:
    if arguments:
        return None
    process.write(f"{process.run.environment.hostname}\n")
    return 0


def _pwd(process: Process, arguments: list[str]) -> int | None:
    if arguments not in ([], ["-L"]) or process.working_dir == UNKNOWN:
        return None
    process.write(f"{process.working_dir}\n")
    return 0


def _sync(process: Process, arguments: list[str]) -> int | None:
    return None if arguments else 0


def _printenv(process: Process, arguments: list[str]) -> int | None:
    if len(arguments) != 1 or arguments[0].startswith("-") or UNKNOWN in arguments[0]:
        return None
    name = arguments[0]
    value = process.variable(name)
    if value is None or (name in process.variables and name not in process.exported):
        return 1
    if UNKNOWN in value:
        return None
    process.write(f"{value}\n")
    return 0


def _date(process: Process, arguments: list[str]) -> int | None:
    process.run.budget.spend(commands=1, items=sum(map(len, arguments)))
    match [argument for argument in arguments if argument != "-u"]:
        case []:
            template = "%a %b %e %H:%M:%S UTC %Y"
        case [text] if _DATE_FORMAT.fullmatch(text):
            template = text[1:]
        case [text] if text.isalpha():
            process.write(f"date: invalid date '{text}'\n", STDERR)
            return 1
        case _:
            return None
    started_s = process.run.environment.started_s
    if started_s is None or process.now_s > 1000 * 365 * _UNITS["d"]:  # gmtime() rejects very large years
        process.write(f"{UNKNOWN}\n")
        return 0
    process.run.unrepeatable_steps += 1
    now_s = int(started_s + process.now_s)
    # With these two, strftime() would use the time zone of the host.
    in_utc = {"%s": str(now_s), "%Z": "UTC"}
    template = re.sub(r"%.", lambda match: in_utc.get(match[0], match[0]), template)
    process.write(f"{time.strftime(template, time.gmtime(now_s))}\n")
    return 0


def _seq(process: Process, arguments: list[str]) -> int | None:
    if not all(INTEGER.fullmatch(argument) for argument in arguments):
        return None
    match [int(argument) for argument in arguments]:
        case [last]:
            numbers = range(1, last + 1)
        case [first, last]:
            numbers = range(first, last + 1)
        case [first, step, last] if step:
            numbers = range(first, last + (1 if step > 0 else -1), step)
        case _:
            return None
    process.run.budget.spend(entries=2 * len(numbers))
    process.write("".join(f"{number}\n" for number in numbers))
    return 0


_PROGRAMS: dict[str, Callable[[Process, list[str]], int | None]] = {
    ":": lambda process, arguments: 0,
    "true": lambda process, arguments: 0,
    "false": lambda process, arguments: 1,
    "echo": _echo,
    "printf": _printf,
    "test": _test,
    "[": _bracket,
    "sleep": _sleep,
    "tail": _tail,
    "cat": _cat,
    "hostname": _hostname,
    "pwd": _pwd,
    "sync": _sync,
    "printenv": _printenv,
    "date": _date,
    "seq": _seq,
    "tee": _tee,
    "grep": _grep,
    **NETWORK_CLIENTS,
}
