"""Generates scripts that make the simulated shell work hard. A real shell finishes each of them at once.

A script builds a large state, such as a long value or many variables, and then repeats an operation on that state.
The tests use small sizes and a small budget. `python -m tools.measure_shell` uses large ones, and measures the CPU time.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from apiserver.client import Object

TEXTS = (
    "a ", "\\n", "a", "1", " ", "\n", "%s", "%%", "%Y", "*", "[", "[a", "{", "{a", "-e ", "e", "_PORT_", "a=1 ", "a+",
    "(", "é", "- ", "\ud800",
)  # fmt: skip
"""The value of `$x` repeats one of these. The last one stands for the output of an unknown program."""
OPERATIONS_ON_TEXT = (
    ": $x", ': "$x"', "y=$x", ": ${x:+a}", ': "${y:-${y:-${y:-$x}}}"', "echo $x", 'echo -e "$x"', 'echo "$x" >/dev/null',
    'printf "$x"', 'printf "a$x" 1 2 3', "printf %s $x", "printf %d $x", '[ "$x" = "$x" ]', '[ "${x}a" -lt 1 ]', "test $x",
    'sleep "$x"', 'sleep "$x!"', "sleep $x", 'date "+$x"', 'date "$x"', 'printenv "$x\n"', "cat $x", "seq $x", "tail $x",
    '"$x"', "./run $x", "nginx -t $x", ": $(($x))", ": $((x))", "export $x", "unset $x", "read $x", "set $x",
    'set "-$x"', "trap : $x", "wait $x", "env $x true", "nohup nohup true $x", 'eval ": $x"', 'eval "#$x"', ': >"$x"',
    'cat <<<"$x"', 'y=$(echo "$x")', 'echo "$x" | cat | cat', 'echo "$x$(ls)" | { sh; sh; sh; }', "for y in $x; do :; done",
    'for y in "$x"; do :; done', 'case "$x" in *a*a*b) ;; esac', 'case "$x" in *[b-cd-ef-gh-ij-k]) ;; esac',
    "case a in $x) ;; esac", 'case a in "$x") ;; esac', "f() { local $x; }; f", "curl $x", 'curl "-s$x"', 'wget "$x"',
    'nc -z "$x" 80', 'echo "$x" | grep aab', 'echo "$x" | grep "$x"', 'test -f "$x"', 'cd "$x"',
)  # fmt: skip
STATES = (
    "for i in $(seq {size}); do : & done",
    "export $(printf 'v%s=1 ' $(seq {size}))",
    "export $(printf 'v%s ' $(seq {size}))",
    "set -- $(seq {size})",
    "for i in $(seq {size}); do ./run $i; done",
    'for i in $(seq {size}); do eval "f$i() :"; done',
    "for i in $(seq {size}); do echo; done",
)
OPERATIONS_ON_STATE = (
    ":", "y=1", "y=1 true", "(:)", ": &", ": | :", ": $()", "sh -c :", "env true", "timeout 1 echo", "wait", ". ./file",
    ': "$@"', ": $*", ": ${*:+a}", ": $!", 'set -- a "$@"; shift', "f() { :; }; f", "while false; do :; done",
    "while :; do break; done", "for y; do break; done", "seq 999", "date", "./run", "! :", "{ :; }", "eval :",
    "(trap : EXIT; exit)", ": $((999999999 * 999999999 / 7 % 5))", "case a in [\u0100-\uffff]$j$k) ;; esac",
)  # fmt: skip
SYNTAX = (
    ("", ":;", ""), ("", ":\n", ""), ("", "\n", ""), ("", ":|", ":"), ("", ":||", ":"), ("", ":&", ""), ("", "(:);", ""),
    ("", "((:) );", ""), ("", "[[ a;", ""), ("", "a= ", ""), (":", " a", ""), (":", ">&1", ""), (":", ">a", ""),
    (": ", "a", ""), (": ", "\\a", ""), (": ", "''", ""), (": ", '""', ""), (': "', "a ", '"'), (": ", "$a", ""),
    (": ", "${a:-}", ""), (": ", "${a#b}", ""), (": ${a#", "b", "}"), (": $", "a", ""), (": ", "``", ""), (": ", "$()", ""),
    (": ", "$((1))", ""), (": $((", "()", "))"), (": ", "$((" + "-(" * 30 + "1" + ")" * 30 + "))", ""),
    (": ", "$((" + "1+" * 45 + "1))", ""), (": ", "$((" * 10 + "1" + "))" * 10, ""), (": ", "${a:-" * 20 + "}" * 20, ""),
    (": <<E\n", "\n", "E\n:"), (": <<E\n", "$a\n", "E\n:"), (":", "<<E", "\n:"), (":", "\\\n", ""), ("a=(", "b ", ")"),
    ("", "f():;", ""), ("case a in ", "b|", "c) esac"), ("case a in ", "[[[[[[[[[[[[[[[[[[[[|", "c) esac"),
    ("", "if :; then :; fi;", ""), ("for ", "a", " in $(ls); do :; done"),
)  # fmt: skip
"""Scripts as (start, repeated part, end)."""
LOOP = "for j in $(seq 100); do for k in $(seq 100); do"


def repeat(operation: str) -> str:
    """Returns a script that runs an operation 10,000 times."""
    return f"{LOOP} {operation}\ndone; done"


def with_text(text: str, size: int) -> str:
    """Returns a command that sets `x` to a repetition of `text` with at most `size` characters."""
    doublings = (size // len(text)).bit_length() - 1
    first = "$(ls)" if text == "\ud800" else f"'{text}'"
    return f"x={first}" + "; x=$x$x" * doublings


def all_scripts(size: int) -> Iterator[str]:
    """Yields each operation with each state. A value has `size` characters, and other states a tenth as many entries."""
    for text in TEXTS:
        yield from scripts_with_text(text, size)
    for state in STATES:
        yield from scripts_with_state(state, size // 10)
    yield from scripts_with_syntax(size)


def scripts_with_text(text: str, size: int) -> Iterator[str]:
    for operation in OPERATIONS_ON_TEXT:
        yield f"{with_text(text, size)}; {repeat(operation)}"


def scripts_with_state(state: str, size: int) -> Iterator[str]:
    for operation in OPERATIONS_ON_STATE:
        yield f"{state.format(size=size)}\n{repeat(operation)}"


def scripts_with_syntax(size: int) -> Iterator[str]:
    """Yields scripts that run a long command again and again, and scripts that only parse it again and again."""
    for start, part, end in SYNTAX:
        command = start + part * max(min(size, 30_000) // len(part), 1) + end
        yield repeat(command)
        definition = f"f() {{ {command}\n}}".replace("'", "'\\''")
        if len(definition) < 32_000:
            yield f"x='{definition}'; " + repeat('eval "$x"')


def random_script(random: Random, max_size: int) -> str:
    """Returns a script that mixes states, sizes and operations."""
    size = max(int(max_size ** random.random()), 10)
    state = random.choice(STATES).format(size=int(min(max_size // 10, 5000) ** random.random()))
    operations = random.choices((*OPERATIONS_ON_TEXT, *OPERATIONS_ON_STATE), k=random.randint(1, 3))
    options = random.choice(("", "", "set -x; ", "set -a; ", "IFS=:; "))
    return f"{with_text(random.choice(TEXTS), size)}; {state}\n{options}" + repeat("\n".join(operations))


def pod_with_script(script: str, containers: int) -> Object:
    """Returns a pod with this many containers of each kind. All their commands, probes and hooks run the script."""
    command = ["sh", "-c", script]
    handler = {"exec": {"command": command}}
    handlers = {f"{kind}Probe": handler for kind in ("startup", "readiness", "liveness")}
    lifecycle = {"postStart": handler, "preStop": handler}
    spec = {}
    for field, others in (
        ("initContainers", {}),
        ("containers", {**handlers, "lifecycle": lifecycle}),
        ("ephemeralContainers", {}),
    ):
        names = [f"{field.lower()}-{number}" for number in range(containers)]
        spec[field] = [{"name": name, "image": "busybox", "command": command, **others} for name in names]
    return {"metadata": {"name": "web", "namespace": "default"}, "spec": spec}
