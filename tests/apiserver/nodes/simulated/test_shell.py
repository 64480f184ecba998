"""The shell of simulated containers agrees with real shells on generated scripts, and says what it only assumes."""

from __future__ import annotations

import shutil
import subprocess
from itertools import product
from math import inf
from random import Random

import pytest

from apiserver.nodes.simulated import shell
from apiserver.nodes.simulated.containers.command_outcomes import predict
from tests.helpers.repetitions import divide_seeds
from tests.helpers.waiting import WAIT_S

VARIABLES = {"GREETING": "hello  world", "EMPTY": ""}
ENVIRONMENT = shell.Environment("debian", VARIABLES, has_other_variables=False, hostname="web", started_s=0.0)
SCRIPTS_PER_SEED = 60
WORDS = (
    "a", "'b  c'", '"d $x"', "$x", '"$x"', "${y}", "$?", "$#", '"$1"', "$GREETING", '"$GREETING"', "$EMPTY", '""',
    "$UNSET", "${UNSET:-e f}", "${EMPTY-g}", "${x:+h}", '"${y:=i}"', "j\\ k", "'l\\nm'", "$((n + 1))", "$((7 / -2 % n))",
    "$((n > 1))", "$(seq 2)", "`echo o`", "p$x'q'", '"$@"', "$*", "'#'", "r#s", '"\\$t\\""', "-n",
)  # fmt: skip
COMMANDS = (
    "true", "false", "false", ":", "exit 3", "exit", "exit 256", "set -e", "set -e", "set +e", "set -u", "echo {w} {w}",
    "echo {w}", "echo {w} >&2", "echo {w} >/dev/null", "printf '%s-%d\\n' {w} 4", "printf '%s,' {w} {w}", "x={w}",
    "y={w}", "n=$((n + 1))", "export x", "unset x", "printenv x", "x={w} printenv x", '[ "$x" = a ]', '[ -z "$y" ]',
    "test $n -lt 2", '[ ! -n "$x" ]', "set -- u 'v w'", "shift", "sleep 0", "wait", "exec true", "exec false",
    ": ${{EMPTY:?}}", "f {w}", "trap 'echo bye' EXIT", "trap 'exit 5' EXIT", "eval 'false; echo z'", "false & wait $!",
    "cat <<END\n$x 'a'\nEND\n:", "cat <<'END'\n$x\nEND\n:", "env x=1 printenv x", "timeout 5 false",
    "dash -ec 'false; echo no'",
)  # fmt: skip
STRUCTURES = (
    "{c}; {c}", "{c}; {c}", "{c}\n{c} # comment\n{c}", "{c} && {c}", "{c} || {c}", "! {{ {c}; }}", "( {c} )", "{{ {c}; }}",
    "{{ {c}; }} >/dev/null", "{{ {c}; }} | cat", "if {c}; then {c}; fi", "if {c}; then {c}; elif {c}; then {c}; else {c}; fi",
    "for i in 1 {w}; do {c}; done", "for i in 1 2; do {c} && break; echo $i; done", "x=$( {c} )", 'echo "$( {c} )"',
    "for i in 1 2; do {c} || continue; echo $i; done", "k=0; while [ $k -lt 2 ]; do k=$((k + 1)); {leaf}; done",
    "case {w} in a|d*) {c};; '') ;; *) {c};; esac", "{{ g() {{ local x=1; {leaf} || return 4; {leaf}; }}; g; }}",
)  # fmt: skip
PROLOGUE = 'n=1; x=a; f() { echo "$1"; false; echo after; }; '


def generate(random: Random, commands: tuple[str, ...], depth: int = 3) -> str:
    class Holes:
        def __getitem__(self, name: str) -> str:
            if name == "w":
                return random.choice(WORDS)
            return generate(random, commands, depth - 1 if name == "c" else 0)

    is_leaf = depth == 0 or random.random() < 0.2
    return random.choice(commands if is_leaf else STRUCTURES).format_map(Holes())


def run_dash(script: str) -> tuple[int, str]:
    dash = shutil.which("dash") or pytest.skip("needs dash")
    variables = {**VARIABLES, "PATH": "/usr/bin:/bin"}
    done = subprocess.run(
        [dash, "-c", script], env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WAIT_S
    )
    return done.returncode, done.stdout


def interpret(script: str) -> shell.Result:
    return shell.run_command(["dash", "-c", script], ENVIRONMENT, shell.Input())


def stdout_of(result: shell.Result) -> str:
    return "".join(output.text for output in result.outputs if output.descriptor == shell.STDOUT)


def compare_with_dash(seed: int) -> None:
    random, compared = Random(seed), 0
    for _ in range(SCRIPTS_PER_SEED):
        script = random.choice(("", "set -e; ")) + PROLOGUE + generate(random, COMMANDS)
        if random.random() < 0.1:  # Most scripts that are cut off have a syntax error.
            script = f"echo first\n{script[: script.rindex(' ', 0, random.randint(len(PROLOGUE), len(script)))]}"
        result = interpret(script)
        if not result.assumptions and shell.UNKNOWN not in stdout_of(result):
            compared += 1
            assert (result.exit_code, stdout_of(result)) == run_dash(script), script
    assert compared > 0.8 * SCRIPTS_PER_SEED


@pytest.mark.integration
@pytest.mark.parametrize("seed", divide_seeds(test=2, ci=4, total=8))
def test_exit_code_and_output_are_those_of_dash(seed):
    compare_with_dash(seed)


@pytest.mark.slow(of="test_exit_code_and_output_are_those_of_dash")
def test_many_more_scripts_agree_with_dash():
    for seed in range(8, 300):
        compare_with_dash(seed)


def test_patterns_match_as_in_dash():
    random, lines = Random(0), []
    elements = ("a", "b", "-", "*", "*", "?", "[ab]", "[!a]", "[a-c]", "[]a]", "[!]]", "[a-]", "'*'", "\\?")
    for _ in range(400):
        subject = "".join(random.choices("aab-]*?", k=random.randint(0, 4)))
        pattern = "".join(random.choices(elements, k=random.randint(1, 3)))
        lines.append(f"case '{subject}' in {pattern}) echo {len(lines)};; esac")
    for script in ("\n".join(lines[:200]), "\n".join(lines[200:])):
        result = interpret(script)
        assert (result.assumptions, stdout_of(result)) == ([], run_dash(script)[1])


def test_a_single_comparison_in_double_brackets_is_that_of_bash():
    texts = product(("$empty", "$two", "ab", '"$(echo ab)"'), ("==", "=", "!="), ("a*", "'a*'", '""', "$two", "$star"))
    numbers = product(("000", "$n", "200"), ("-eq", "-ne", "-lt", "-ge"), ("0", "200"))
    lines = [f"[[ {' '.join(words)} ]]; echo $?" for words in (*texts, *numbers)]
    script = "\n".join(["empty= two='a b' star='*' n=7", *lines])
    result = shell.run_command(["bash", "-c", script], ENVIRONMENT, shell.Input())
    assert (result.assumptions, stdout_of(result)) == ([], subprocess.check_output(["bash", "-c", script], text=True))


@pytest.mark.parametrize("condition", ["010 -eq 8", "a == b || a == a", "a =~ b", "a == @(a|b)", "$(./read) == a"])
def test_other_conditions_in_double_brackets_are_unknown(condition):
    result = shell.run_command(["bash", "-c", f"[[ {condition} ]]"], ENVIRONMENT, shell.Input())
    assert result.exit_code == 0
    assert any("[[" in assumption for assumption in result.assumptions)


@pytest.mark.parametrize("match", ["[[ TRUE == true ]]", "case TRUE in true) exit 0;; esac; exit 1"])
def test_a_match_that_ignores_case_is_unknown(match):
    assert shell.run_command(["bash", "-c", match], ENVIRONMENT, shell.Input()).exit_code == 1
    result = shell.run_command(["bash", "-c", f"shopt -s nocasematch; {match}"], ENVIRONMENT, shell.Input())
    assert result.exit_code == 0
    assert any("TRUE" in assumption for assumption in result.assumptions)


def test_arithmetic_is_that_of_dash():
    random = Random(0)

    def expression(depth: int) -> str:
        if depth == 0:
            return random.choice(("0", "1", "7", "-3", "0x1f", "n", "unset"))
        left, right = expression(depth - 1), expression(random.randrange(depth))
        sign = random.choice(("+", "-", "*", "<", "<=", ">", ">=", "==", "!=", "/ 3 +", "% n *"))
        return random.choice(("{}", "{}", "({})", "-({})")).format(f"{left} {sign} {right}")

    script = "n=-5\n" + "\n".join(f"echo $(( {expression(3)} ))" for _ in range(200))
    result = interpret(script)
    assert (result.assumptions, stdout_of(result)) == ([], run_dash(script)[1])


@pytest.mark.parametrize(("program", "expected"), [("dash", "text"), ("ash", "text"), ("bash", "text\n")])
def test_only_bash_adds_a_newline_to_a_here_document_that_is_cut_off(program, expected):
    assert stdout_of(shell.run_command([program, "-c", "cat <<END\ntext"], ENVIRONMENT, shell.Input())) == expected


@pytest.mark.integration
@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=4))
def test_a_script_exits_as_if_its_unknown_programs_succeed_and_says_when_that_matters(seed):
    random = Random(seed)
    for _ in range(SCRIPTS_PER_SEED // 2):
        script = random.choice(("", "set -e; ")) + generate(random, ("one", "two", "false", "true", "exit 3", "exit"))
        prediction = predict(["dash", "-c", script], ENVIRONMENT)
        definitions = [
            f"one() {{ return {one}; }}; two() {{ return {two}; }}; " for one, two in product((0, 1), (0, 1))
        ]
        exit_codes = [run_dash(definition + script)[0] for definition in definitions]
        assert prediction.end.exit_code == exit_codes[0], script
        assert prediction.assumptions or len(set(exit_codes)) == 1, script


@pytest.mark.parametrize(
    ("script", "assumption"),
    [
        ("./migrate --all", "`./migrate --all` succeeds"),
        ("./test -z ''", "`./test -z` succeeds"),
        ("if grep -q error log; then exit 1; fi", "`grep -q error log` fails"),
        ("echo READY | grep -i ready", "`grep -i ready` succeeds"),
        ("echo hi > /data/file", "the redirection `>/data/file` succeeds"),
        ("while pgrep job; do sleep 1; done", "a loop with an unknown condition ends"),
        ('[ "$(cat /ready)" = yes ]', "`[ … = yes ]` succeeds"),
        ("diff <(ls) b", 'the rest of the script succeeds, because the syntax "<(" is not understood'),
        ("set -u; echo $DB_PORT", "$DB_PORT is set"),
        ("x=a; echo ${x//a/b}", "the expansion `${x//a/b}` succeeds"),
        ("x=abc; echo $((x + 1))", "the expansion `$((x + 1))` succeeds"),
        ("function f { :; }; f", "`sh` has the keyword `function`, which dash lacks"),
        ("set -E", "`sh` has the option errtrace, which dash lacks"),
        ("f() { :; }; unset -f f; f", "`f` succeeds"),
        ("export", "`export` succeeds"),
    ],
)
def test_a_success_that_is_not_certain_names_its_assumption(script, assumption):
    prediction = predict(["sh", "-c", script], ENVIRONMENT)
    assert prediction.end.exit_code == 0 and assumption in prediction.assumptions


@pytest.mark.parametrize(
    "arguments",
    [
        ["-c", "set -Eeuo pipefail; false | true; true"],
        ["-Eeuo", "pipefail", "-c", "false | true; true"],
        ["-c", "set -o noglob -o errexit; false; true"],
        ["-c", "set -fu; echo $UNSET"],
        ["-c", "trap 'exit 1' exit"],
    ],
)
def test_a_less_common_option_or_spelling_does_not_hide_a_failure(arguments):
    assert predict(["bash", *arguments], ENVIRONMENT).end.exit_code == 1


@pytest.mark.parametrize(
    "script",
    [
        "x=a; while :; do x=$x$x; done",
        "f() { f; }; f",
        "f() { eval f; }; f",
        "f() { echo $(echo $(echo $(f))); }; f",
        "f() { echo " + '"${a:-' * 10 + "$(f)" + '}"' * 10 + "; }; f",
        "( " * 500,
        "$(" * 500,
        "seq 999999999999",
        'set -- a; while :; do set -- "$@" "$@"; done',
        "f() echo " + "${a:=" * 20 + "$(f)" + "}" * 20 + "; f",
        pytest.param("for i in $(seq 5000); do : " + "$e" * 1000 + "; done", marks=pytest.mark.integration),
        'a=-e; for i in $(seq 17); do a="$a $a"; done; set $a',
        "a=[; for i in $(seq 17); do a=$a$a; done; case x in $a) ;; esac",
        "export $(printf 'v%s=1 ' $(seq 1000)); for i in $(seq 2000); do : & done",
    ],
)
def test_a_script_that_needs_too_much_is_given_up(script):
    assert interpret(script).assumptions


def test_outputs_have_their_times_and_background_jobs_end_with_the_script():
    result = interpret("(sleep 2; echo job; sleep 9; echo late) & echo start; sleep 5; date +%T")
    assert [(output.after_s, output.text) for output in result.outputs] == [
        (0, "start\n"),
        (2, "job\n"),
        (5, "00:00:05\n"),
    ]
    assert interpret("sleep infinity & wait").after_s == inf


def test_nothing_runs_on_the_host(tmp_path):
    interpret(f"touch {tmp_path}/a; echo > {tmp_path}/b; echo $(touch {tmp_path}/c); echo $((__import__(os)))")
    assert list(tmp_path.iterdir()) == []


QUESTIONS = "".join(f"if [ -f /extra-{n} ]; then echo extra; fi; [ -d /more-{n} ] && echo more\n" for n in range(10))
SETTINGS = "".join(f"if [ -f /extra-{n} ]; then extra_{n}=1; fi\n" for n in range(20))
GUARD = "if [ ! -f /cert ]; then exit 1; fi\n"


@pytest.mark.parametrize(
    "script",
    [
        GUARD + GUARD.replace("cert", "key"),
        QUESTIONS + GUARD,
        "if kubectl get secret old; then exit 1; elif command -v apk >/dev/null; then exit 2; fi",
        GUARD + QUESTIONS + "true",
        f"[ -f /lock ] && locked=1\n{QUESTIONS}exit $locked 0",
        'a=$(./a); b=$(./b); [ -z "$a" ] && exit 1; [ -z "$b" ] || exit 1',
        "if [ -f /a ]; then f() { exit 1; }; else f() { :; }; fi; [ -f /b ]; f",
        "while true; do if [ -f /error ]; then exit 1; fi; sleep 1; done",
    ],
)
def test_a_script_does_not_fail_if_its_conditions_can_turn_out_well(script):
    prediction = predict(["sh", "-c", script], ENVIRONMENT)
    assert prediction.end.exit_code == 0 and any(clause.endswith("fails") for clause in prediction.assumptions)


@pytest.mark.parametrize(
    "script",
    [
        "if [ -f /a ]; then exit 3; else exit 4; fi",
        f"{QUESTIONS}exit 3",
        "if true; then ./migrate || exit 0; fi; exit 3",
        f"main() {{ {QUESTIONS}exit 3; }}; main",
        "until [ -f /ready ]; do sleep 1; done; exit 3",
    ],
)
def test_a_script_fails_if_no_answer_helps(script):
    assert predict(["sh", "-c", script], ENVIRONMENT).end.exit_code == 3


def test_success_is_assumed_if_the_budget_ends_the_search():
    prediction = predict(["sh", "-c", f"{SETTINGS}exit 3"], ENVIRONMENT, shell.Budget(200_000))
    assert prediction.end[:2] == (0, 0) and "too many unknown conditions" in prediction.assumptions[0]


@pytest.mark.parametrize(
    "expansion",
    [
        r"${x%\"}",
        r"${x//\"/}",
        r"${y:-\"}",
        """${x//'"'/}""",
        """${y:-'"'}""",
        r"${x//$'\''/}",
        r"${x//\"/\'}",
        r"${x%\'}",
        '${x#"a"}',
    ],
)
def test_a_quoted_expansion_may_contain_a_quotation_mark(expansion):
    assert predict(["bash", "-c", f'x=abc; echo "{expansion}"'], ENVIRONMENT).end.exit_code == 0
