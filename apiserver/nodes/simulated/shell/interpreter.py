"""Runs parsed commands: control flow, redirections and the shell's own commands, such as `set` and `exit`.

Processes that run at the same time, in a pipeline or in the background, are interpreted one after the other. Each has
its own time, and their outputs are sorted at the end.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from itertools import takewhile
from math import ceil, inf

from apiserver.nodes.simulated.shell import patterns, syntax
from apiserver.nodes.simulated.shell.arithmetic import INTEGER
from apiserver.nodes.simulated.shell.budget import Budget, LimitError
from apiserver.nodes.simulated.shell.expansion import Expander
from apiserver.nodes.simulated.shell.network_clients import fails_to_open_socket
from apiserver.nodes.simulated.shell.process import (
    MESSAGE_FILE,
    STDERR,
    STDIN,
    STDOUT,
    UNKNOWN,
    Block,
    BlockedError,
    Dialect,
    Environment,
    ExitError,
    Input,
    Process,
    Result,
    Run,
    Sigterm,
    Turns,
)
from apiserver.nodes.simulated.shell.programs import NUMERIC_TESTS, is_standard, run_program
from apiserver.nodes.simulated.shell.surroundings import value_at
from apiserver.nodes.simulated.shell.syntax import NAME, InvalidSyntaxError, Parser, UnsupportedError

MAX_SCRIPT = 32 * 1024
"""A longer script is not understood, because the parser copies a word each time that it extends the word."""
MAX_DEPTH = 24
"""Commands and calls that are nested more deeply are not understood. The limit protects Python's stack."""
MAX_ITERATIONS = 2000
"""A `while` loop that has not ended after this many iterations is assumed to be infinite, and writes nothing more."""
MIN_PERIOD_S = 0.001
"""A loop with shorter iterations counts as a busy loop, which notices a change at once."""
TERMINATED = 143
"""The status of a command that SIGTERM has ended or interrupted: 128 plus the number of the signal."""

_SHELLS = {"sh": Dialect.ANY, "dash": Dialect.DASH, "ash": Dialect.BUSYBOX, "bash": Dialect.BASH, "zsh": Dialect.BASH}
_SH_OF_IMAGE = {"busybox": Dialect.BUSYBOX, "alpine": Dialect.BUSYBOX, "debian": Dialect.DASH, "ubuntu": Dialect.DASH}
_FLAGS = {
    "e": "errexit",
    "u": "nounset",
    "x": "xtrace",
    "a": "allexport",
    "E": "errtrace",
    "c": "command",
    "l": "login",
}
_OPTIONS = frozenset(("errexit", "nounset", "xtrace", "allexport", "errtrace", "pipefail"))
_WRAPPERS = frozenset(("busybox", "nohup", "tini", "dumb-init"))
"""The programs that run their arguments as a command, and exit with its status."""
_DEVICES = {"/dev/stdin": STDIN, "/dev/stdout": STDOUT, "/dev/stderr": STDERR}


class _ReturnError(Exception):
    """Leaves a function."""


class _RedirectionError(Exception):
    """Fails a command before it starts."""


class _LoopJumpError(Exception):
    """`break` or `continue`, for the loop that is `levels` levels up."""

    def __init__(self, levels: int, *, is_break: bool) -> None:
        self.levels = levels
        self.is_break = is_break


def run_command(
    words: Sequence[str],
    environment: Environment,
    stdin: Input,
    turns: Turns = (),
    budget: Budget | None = None,
    sigterm: Sigterm | None = None,
) -> Result:
    """Returns what a command does, without running anything.

    Args:
        words: The program and its arguments.
        environment: What is known about the container.
        stdin: The standard input, which is consumed.
        turns: Decides which unknown conditions are false. All other unknown commands are assumed to succeed.
        budget: The work that the run may do; by default MAX_COST. A command that needs more is assumed to run forever.
        sigterm: A signal for the command. The result is then meaningful only if it `traps_term`.
    """
    if sigterm is not None:  # No loop may skip the iteration in which the signal arrives.
        environment = environment._replace(changes_s=tuple(sorted((*environment.changes_s, sigterm.after_s))))
    run = Run(environment, turns, budget or Budget())
    process = Process(run, stdin)
    if sigterm is not None:
        run.sigterm, run.receiver = sigterm, process
    try:
        run.budget.spend(commands=1, entries=2 * len(environment.variables))
        process.variables.update(environment.variables)
        process.exported.update(environment.variables)
        _run_to_exit(process, partial(_call, process, list(words)))
    except UnsupportedError as error:  # The last assumption is free, because the budget may be used up.
        run.assumptions[f"the rest of the script succeeds, because {error} is not understood"] = None
        run.may_serve = True
        process.status = 0
    except LimitError:
        run.assumptions["the script runs forever, because it does too much to be interpreted"] = None
        run.abandoned_s = min(run.abandoned_s, process.now_s)
        process.now_s = inf
    if run.sigterm is not None and run.receiver is not None:  # The shell has had no chance to run its trap.
        run.traps_term = run.receiver.term_trap is not None and process.now_s >= run.sigterm.after_s
        if run.sigterm.meets_server and run.server_delays_trap:  # The trap waits for the server, which gets no signal.
            run.traps_term, process.now_s = True, inf
    # Background jobs end with the container.
    outputs = [output for output in run.outputs if output.after_s <= process.now_s]
    outputs.sort(key=lambda output: output.after_s)
    exit_code = 0 if process.now_s == inf else process.status
    assumptions, hosts = list(run.assumptions), tuple(run.hosts)
    to_streams = [output for output in outputs if output.descriptor != MESSAGE_FILE]
    to_message = tuple(output for output in outputs if output.descriptor == MESSAGE_FILE)
    return Result(
        process.now_s,
        exit_code,
        to_streams,
        assumptions,
        run.guesses,
        run.may_serve,
        run.abandoned_s,
        hosts,
        to_message,
        run.traps_term,
        run.condition_count,
        run.states,
    )


# Processes ------------------------------------------------------------------------------------------------------------


def _run_to_exit(process: Process, main: Callable[[], object]) -> None:
    """Runs a process and its EXIT trap. Afterward, `now_s` is the time of its exit, and `status` its exit code."""
    try:
        try:
            main()
        except ExitError, _ReturnError, _LoopJumpError:
            pass
        if process.exit_trap:
            trap, status = process.exit_trap, process.status
            process.exit_trap, process.is_tested = "", False
            _run_script(process, trap)
            process.status = status
    except ExitError, _ReturnError, _LoopJumpError, BlockedError:
        pass


def _run_child(parent: Process, child: Process, main: Callable[[], object]) -> None:
    """Runs a child process, waits for it, and takes its status."""
    # A wrapper such as tini forwards SIGTERM. A shell without a trap is taken to have replaced itself with its command.
    run = parent.run
    if run.receiver is parent and parent.term_trap is None:
        run.receiver = child
    try:
        _run_to_exit(child, main)
    except UnsupportedError, LimitError:  # The interpretation ends at the child's time.
        parent.now_s = child.now_s
        raise
    if run.receiver is child and run.sigterm is not None and child.now_s < run.sigterm.after_s:
        run.receiver = parent
    parent.wait_until(child.now_s)
    parent.status = child.status


def _handle_sigterm(shell: Process) -> None:
    """Runs the shell's trap if the signal has arrived. A shell does that only between commands, and in `wait`."""
    run = shell.run
    if run.sigterm is None or shell.now_s < run.sigterm.after_s:
        return
    run.sigterm, run.receiver = None, None
    run.traps_term = shell.term_trap is not None
    if shell.term_trap is None:
        shell.wait_until(inf)  # The node decides how such a container exits, so the rest is of no interest.
        return
    run.signaled_jobs, run.guesses_before_signal = list(shell.jobs.values()), run.guess_count
    status = shell.status
    _run_script(shell, shell.term_trap)
    shell.status = status


def _run_shell(parent: Process, words: list[str]) -> None:
    """Runs `sh -c SCRIPT`, `sh FILE`, or a shell that reads its script from stdin."""
    parent.run.budget.spend(commands=2, items=len(parent.exported))
    shell = Process(parent.run, Input())
    shell.now_s, shell.depth, shell.files = parent.now_s, parent.depth, dict(parent.files)
    shell.variables = {name: parent.variable(name) for name in parent.exported}
    shell.exported, shell.has_other_variables = set(parent.exported), parent.has_other_variables
    shell.working_dir = parent.working_dir
    shell.arguments = words[:1]
    shell.dialect = _SHELLS[words[0].rpartition("/")[2]]
    if shell.dialect is Dialect.ANY:
        shell.dialect = _SH_OF_IMAGE.get(parent.run.environment.image, Dialect.ANY)

    operands, stdin = _read_options(shell, words[1:]), shell.files.get(STDIN)
    if operands == [] and isinstance(stdin, Input):
        parent.run.budget.spend(characters=len(stdin.text))
    if operands and "command" in shell.options and UNKNOWN not in operands[0]:
        shell.arguments = operands[1:] or shell.arguments
        _run_child(parent, shell, partial(_run_script, shell, operands[0]))
    elif operands and "command" not in shell.options and (script := shell.read_file(operands[0])) is not None:
        shell.arguments = operands
        _run_child(parent, shell, partial(_run_script, shell, script))
    elif operands == [] and "command" not in shell.options and isinstance(stdin, Input) and UNKNOWN not in stdin.text:
        script, stdin.text = stdin.text, ""
        shell.files[STDIN] = Input(UNKNOWN)  # A command that reads would consume a part of the script.
        _run_child(parent, shell, partial(_run_script, shell, script, is_complete=stdin.is_complete))
    else:
        parent.status = run_program(parent, words)


def _read_options(shell: Process, arguments: list[str]) -> list[str] | None:
    """Applies options such as `-eu -o pipefail`. Returns the other arguments, or None if an option is unknown.

    The known options apply in any case, so that an unknown one cannot hide a failure, as in `set -fe`.
    """
    unread, are_all_known = deque(arguments), True
    while unread and unread[0].startswith(("-", "+")):
        argument = unread.popleft()
        shell.run.budget.spend(items=len(argument))
        if argument in ("--", "-"):
            break
        if argument in ("--login", "--noprofile", "--norc"):
            continue
        if argument.startswith("--"):
            return None
        for flag in argument[1:]:
            option = _FLAGS.get(flag)
            if flag == "o" and unread:
                name = unread.popleft()
                option = name if name in _OPTIONS else None
            if option is None:
                are_all_known = False
                continue
            if option == "errtrace" and shell.dialect is not Dialect.BASH:
                shell.run.assume("`sh` has the option errtrace, which dash lacks")
            if option == "pipefail" and shell.dialect in (Dialect.DASH, Dialect.ANY):
                shell.run.assume("`sh` has the option pipefail, which older versions of dash lack")
            if argument.startswith("-"):
                shell.options.add(option)
            else:
                shell.options.discard(option)
    return list(unread) if are_all_known else None


def _run_script(shell: Process, script: str, *, is_complete: bool = True) -> None:
    """Parses and runs one line at a time. Unless the script `is_complete`, the shell then waits for more lines."""
    if len(script) > MAX_SCRIPT:
        raise UnsupportedError(f"a script of more than {MAX_SCRIPT} characters")
    if shell.dialect is Dialect.BASH and is_complete and not script.endswith(("\n", "\\")):
        script += "\n"  # Only bash completes the last line, which shows in a here-document that lacks its delimiter.
    parser = Parser(script if is_complete else script[: script.rfind("\n") + 1], shell.run.budget)
    block = Block(shell)
    while True:
        try:
            line = parser.read_line()
        except InvalidSyntaxError as error:
            if not is_complete and parser.is_at_end:
                break
            exit_error = shell.abort(f"syntax error: {error}")
            shell.status = 2
            raise exit_error from None
        if line is None:
            break
        _run_list(shell, line, block)
    if not is_complete:
        shell.wait_until(inf)


def _substitute(shell: Process, body: syntax.Commands) -> str:
    pipe: list[str] = []
    child = shell.fork()
    child.files[STDOUT] = pipe
    if shell.dialect in (Dialect.BASH, Dialect.BUSYBOX):  # In dash, `set -e` also applies inside of $(…).
        child.options.discard("errexit")
    else:
        child.is_tested = False
    _run_to_exit(child, partial(_run_list, child, body))
    shell.wait_until(child.now_s)
    shell.last_substitution = child.status
    return "".join(pipe)


# Control flow ---------------------------------------------------------------------------------------------------------


class _Testing:
    """Suspends `set -e` for a command whose status is tested. A class is faster than `contextmanager`."""

    def __init__(self, shell: Process, *, is_tested: bool = True) -> None:
        self._shell = shell
        self._was_tested = shell.is_tested
        self._is_tested = is_tested

    def __enter__(self) -> None:
        self._shell.is_tested = self._was_tested or self._is_tested

    def __exit__(self, *_: object) -> None:
        self._shell.is_tested = self._was_tested


def _check_errexit(shell: Process) -> None:
    if shell.status and "errexit" in shell.options and not shell.is_tested:
        raise ExitError


def _run_list(shell: Process, commands: syntax.Commands, block: Block | None = None) -> None:
    block = block or Block(shell)
    for and_or in commands:
        if and_or.is_background:
            job = shell.fork()
            job.files[STDIN] = Input()
            _run_to_exit(job, partial(_run_and_or, job, and_or))
            shell.jobs[f"{UNKNOWN}{len(shell.jobs)}"] = job  # The process ID is unknown, but `wait $!` finds the job.
            shell.status = 0
        else:
            _run_and_or(shell, and_or)
        block.record_step()


def _run_and_or(shell: Process, and_or: syntax.AndOr) -> None:
    shell.run.budget.spend(entries=len(and_or.pipelines))
    for number, (operator, pipeline) in enumerate(and_or.pipelines, 1):
        if (operator == "&&" and shell.status) or (operator == "||" and not shell.status):
            continue
        shell.earlier_guesses = shell.run.guess_count
        outer_depth = shell.condition_depth
        if number < len(and_or.pipelines) and _leads_to_failure(and_or.pipelines[number:]):
            shell.condition_depth = shell.depth + 1  # `X && exit 1` asks a question, as `if X` does
        try:
            with _Testing(shell, is_tested=pipeline.is_negated or number < len(and_or.pipelines)):
                if len(pipeline.stages) == 1:
                    _run(shell, pipeline.stages[0])
                else:
                    _run_pipeline(shell, pipeline.stages)
        finally:
            shell.condition_depth = outer_depth
        if pipeline.is_negated:
            shell.status = int(not shell.status)
        if shell.run.receiver is shell:
            _handle_sigterm(shell)


def _leads_to_failure(rest: list[tuple[str, syntax.Pipeline]]) -> bool:
    """Returns whether the pipelines after a command go on with `&& exit 1`, or with `&& { echo …; exit 1; }`."""
    for operator, pipeline in rest:
        if operator != "&&":
            return False
        command = pipeline.stages[-1]
        while isinstance(command, syntax.Redirected) or (isinstance(command, syntax.Group) and command.body):
            command = (
                command.body[-1].pipelines[-1][1].stages[-1] if isinstance(command, syntax.Group) else command.command
            )
        if not isinstance(command, syntax.Simple):
            return False
        words = ["".join(part.text for part in word if isinstance(part, syntax.Literal)) for word in command.words]
        if words[:1] in (["exit"], ["return"]):
            return words[1:] not in ([], ["0"])
        if words[:1] not in (["echo"], ["printf"]):
            return False
    return False


def _run_pipeline(shell: Process, stages: list[syntax.Command]) -> None:
    children: list[Process] = []
    stdin = shell.files.get(STDIN)
    for number, stage in enumerate(stages, 1):
        pipe: list[str] = []
        child = shell.fork()
        child.files[STDIN] = stdin
        if number < len(stages):
            child.files[STDOUT] = pipe
        _run_to_exit(child, partial(_run, child, stage))
        if number < len(stages) and child.now_s == inf:
            shell.run.assume("a pipeline runs as long as its longest command")
        children.append(child)
        stdin = Input("".join(pipe), is_complete=child.now_s < inf)
    shell.wait_until(max(child.now_s for child in children))
    shell.status = children[-1].status
    if "pipefail" in shell.options:
        shell.status = next((child.status for child in reversed(children) if child.status), 0)
    _check_errexit(shell)


def _run(shell: Process, command: syntax.Command) -> None:
    shell.run.budget.spend(commands=1)
    if shell.depth >= MAX_DEPTH:
        raise UnsupportedError(f"more than {MAX_DEPTH} levels of nesting")
    shell.depth += 1
    try:
        match command:
            case syntax.Simple():
                _run_simple(shell, command)
                _check_errexit(shell)
            case syntax.Group(body, is_subshell=True):
                child = shell.fork()
                _run_child(shell, child, partial(_run_list, child, body))
                _check_errexit(shell)
            case syntax.Group(body):
                _run_list(shell, body)
            case syntax.If():
                _run_if(shell, command)
            case syntax.While():
                _run_while(shell, command)
            case syntax.For():
                _run_for(shell, command)
            case syntax.Case():
                _run_case(shell, command)
            case syntax.Function(name, function_body, has_keyword):
                if has_keyword and shell.dialect in (Dialect.DASH, Dialect.ANY):
                    shell.run.assume("`sh` has the keyword `function`, which dash lacks")
                shell.define(name, function_body)
                shell.status = 0
            case syntax.Redirected(inner, redirections):
                with _redirected(shell, redirections):
                    _run(shell, inner)
            case syntax.Comparison():
                is_true = _compare(shell, command) if shell.dialect is Dialect.BASH else None
                shell.status = shell.run.guess_status(command.text) if is_true is None else int(not is_true)
                _check_errexit(shell)
            case syntax.BashCommand(text):
                if not text.startswith("[["):  # It may assign to its variables.
                    shell.forget_variables_in(text)
                shell.status = shell.run.guess_status(text)
                _check_errexit(shell)
    except _RedirectionError:
        shell.status = 1
        _check_errexit(shell)
    finally:
        shell.depth -= 1


def _compare(shell: Process, command: syntax.Comparison) -> bool | None:
    """Evaluates a comparison of bash. None means that its result is unknown."""
    expander = Expander(shell, _substitute)
    left = expander.text(command.left)
    if command.operator in NUMERIC_TESTS:
        right = expander.text(command.right)
        # The operands are arithmetic expressions, in which 010 is octal. curl's status 000 is zero in any base.
        if not all(operand == "000" or INTEGER.fullmatch(operand) for operand in (left, right)):
            return None
        return bool(NUMERIC_TESTS[command.operator](int(left), int(right)))
    pattern = expander.pattern(command.right)
    # Here, unlike in `case`, the value of a variable may be an extended pattern such as @(a|b).
    if "(" in pattern or not _can_match(shell, left, pattern):
        return None
    return patterns.matches(left, pattern, shell.run.budget) != (command.operator == "!=")


def _can_match(shell: Process, text: str, pattern: str) -> bool:
    """Returns whether the node can tell if the text matches the pattern of a comparison or a `case`."""
    if UNKNOWN in text or UNKNOWN in pattern or "nocasematch" in shell.options:
        return False
    return patterns.is_understood(pattern)


def _run_if(shell: Process, command: syntax.If) -> None:
    for condition, body in command.branches:
        outer_depth, shell.condition_depth = shell.condition_depth, shell.depth + 1
        try:
            with _Testing(shell):
                _run_list(shell, condition)
        finally:
            shell.condition_depth = outer_depth
        if shell.status == 0:
            _run_list(shell, body)
            return
    _run_branch(shell, command.otherwise)


def _run_branch(shell: Process, body: syntax.Commands) -> None:
    _run_list(shell, body)
    if not body:
        shell.status = 0


def _run_case(shell: Process, command: syntax.Case) -> None:
    expander = Expander(shell, _substitute)
    subject = expander.text(command.subject)
    for words, body in command.branches:
        for pattern in map(expander.pattern, words):
            shell.run.budget.spend(commands=1, characters=len(subject))
            if pattern != "*" and not _can_match(shell, subject, pattern):
                is_match = shell.run.guess_status(f"case {subject} in {pattern})") == 0
            else:
                is_match = patterns.matches(subject, pattern, shell.run.budget)
            if is_match:
                _run_branch(shell, body)
                return
    shell.status = 0


def _run_iteration(shell: Process, body: syntax.Commands) -> bool:
    """Runs the body or the condition of a loop once. Returns False after `break`."""
    shell.loops += 1
    try:
        _run_list(shell, body)
    except _LoopJumpError as jump:
        jump.levels -= 1
        if jump.levels:
            raise
        return not jump.is_break
    finally:
        shell.loops -= 1
    return True


def _run_for(shell: Process, command: syntax.For) -> None:
    values = Expander(shell, _substitute).fields(command.words)
    if any(UNKNOWN in value for value in values):
        shell.run.assume(f"the loop `for {shell.run.mention(command.name)}` runs once for a list that is unknown")
    if not values:
        shell.status = 0
    for value in values:
        shell.variables[command.name] = value
        if not _run_iteration(shell, command.body):
            return


def _run_while(shell: Process, command: syntax.While) -> None:
    run, status = shell.run, 0
    previous_state, previous_s, previous_steps = None, shell.now_s, run.unrepeatable_steps
    for _ in range(MAX_ITERATIONS):
        # An iteration that has changed nothing is repeated until its surroundings change.
        is_silent = run.unrepeatable_steps == previous_steps
        previous_steps = run.unrepeatable_steps
        if run.environment.started_s is None or is_silent:
            run.budget.spend(items=1, entries=len(shell.variables) + len(shell.arguments))
            state = (dict(shell.variables), shell.arguments, set(shell.options), shell.status)
            if state == previous_state:
                _skip_iterations(shell, previous_s)
            previous_state, previous_s = state, shell.now_s
        else:
            previous_state = None

        guess_count = run.guess_count
        with _Testing(shell):
            if not _run_iteration(shell, command.condition):
                return
        if (shell.status == 0) == command.is_until:
            shell.status = status
            return
        if run.guess_count > guess_count:  # The loop waits for something, as `while pgrep job` does.
            run.assume("a loop with an unknown condition ends")
            shell.status = status
            return
        if not _run_iteration(shell, command.body):
            return
        status = shell.status
    run.assume(f"a loop that has run {MAX_ITERATIONS} times runs forever")
    run.abandoned_s = min(run.abandoned_s, shell.now_s)
    shell.wait_until(inf)


def _skip_iterations(shell: Process, last_start_s: float) -> None:
    """Skips the repetitions of an iteration that began at `last_start_s`, up to the next change of a host or a file."""
    changes_s = shell.run.environment.changes_s
    position = bisect_right(changes_s, last_start_s)
    change_s = changes_s[position] if position < len(changes_s) else inf
    period_s = shell.now_s - last_start_s
    if change_s == inf or period_s < MIN_PERIOD_S:
        shell.wait_until(change_s)
    elif change_s > shell.now_s:
        iterations_before_change = ceil((change_s - shell.now_s) / period_s) - 1
        shell.wait_until(shell.now_s + iterations_before_change * period_s)


# Simple commands ------------------------------------------------------------------------------------------------------


@contextmanager
def _redirected(shell: Process, redirections: list[syntax.Redirection]) -> Iterator[None]:
    before = {redirection.descriptor: shell.files.get(redirection.descriptor) for redirection in redirections}
    if any(redirection.operator.startswith("&") for redirection in redirections):
        before[STDERR] = shell.files[STDERR]
    try:
        _redirect(shell, redirections)
        yield
    finally:
        shell.files |= before


def _redirect(shell: Process, redirections: list[syntax.Redirection]) -> None:
    for redirection in redirections:
        shell.run.budget.spend(commands=1)
        descriptor, operator = redirection.descriptor, redirection.operator
        target = Expander(shell, _substitute).text(redirection.target)
        if operator.startswith(("&", "<<<")) and shell.dialect is not Dialect.BASH:
            shell.run.assume(f"`{operator}` works as it does in bash")
        if operator == "<<<":
            shell.files[descriptor] = Input(f"{target}\n")
        elif operator.startswith("<<"):
            shell.files[descriptor] = Input(target)
        elif operator.endswith("&") and target in map(str, shell.files):
            shell.files[descriptor] = shell.files[int(target)]
        elif target in _DEVICES:
            shell.files[descriptor] = shell.files[_DEVICES[target]]
        elif target == "/dev/null":
            shell.files[descriptor] = Input()
        elif target == shell.run.environment.message_path and "<" not in operator:
            shell.open_message_file(descriptor, appends=operator.endswith(">>"))
        elif operator == "<" and (text := shell.read_file(target)) is not None:
            shell.files[descriptor] = Input(text)
        elif fails_to_open_socket(shell, target):
            raise _RedirectionError
        else:
            shell.run.assume(f"the redirection {shell.run.quote(operator + target)} succeeds")
            shell.files[descriptor] = Input(UNKNOWN)
        if operator.startswith("&"):
            shell.files[STDERR] = shell.files[descriptor]


def _run_simple(shell: Process, command: syntax.Simple) -> None:
    shell.last_substitution = 0
    expander = Expander(shell, _substitute)
    words: list[str] = []
    unread = deque(command.words)
    while unread and not words:  # An empty variable before the name of the command yields no word.
        words = expander.fields([unread.popleft()])
    if words and words[0] in ("export", "local", "readonly"):  # Their assignments are not split.
        for word in unread:
            is_assignment = isinstance(word[0], syntax.Literal) and "=" in word[0].text
            words += [expander.text(word)] if is_assignment else expander.fields([word])
    else:
        words += expander.fields(unread)
    if words == ["exec"]:
        _redirect(shell, command.redirections)
        shell.status = 0
        return

    if words and not (command.assignments or command.redirections or "xtrace" in shell.options):
        _call(shell, words)
        return

    shell.run.budget.spend(items=2 + len(command.assignments))
    before = {name: shell.variable(name) for name, _ in command.assignments}
    newly_exported = {name for name in before if name not in shell.exported}
    for name, value in command.assignments:
        shell.variables[name] = expander.text(value)
    if words or "allexport" in shell.options:
        shell.exported |= newly_exported
    if words and "xtrace" in shell.options:
        shell.write(f"+ {' '.join(words)}\n", STDERR)
    with _redirected(shell, command.redirections) if command.redirections else nullcontext():
        if not words:
            is_reading = [redirection.operator for redirection in command.redirections] == ["<"]
            if is_reading and isinstance(shell.files.get(STDOUT), list):  # In bash, `$(<FILE)` is the file's content.
                stdin = shell.files.get(STDIN)
                shell.write(stdin.text if shell.dialect is Dialect.BASH and isinstance(stdin, Input) else UNKNOWN)
            shell.status = shell.last_substitution
            return
        try:
            _call(shell, words)
        finally:  # Assignments before a command apply only to that command.
            shell.variables |= before
            shell.exported -= newly_exported


def _call(shell: Process, words: list[str]) -> None:
    """Calls a function, a command of the shell or a program, and sets the status.

    It pays for one pass over the words and their characters, which is all that most commands need.
    """
    shell.run.budget.spend(items=len(words), characters=sum(map(len, words)))
    name, arguments = words[0], words[1:]
    program = name.rpartition("/")[2] if is_standard(name) else ""
    wrapped = arguments[1:] if arguments[:1] == ["--"] else arguments
    if name in shell.functions:
        _call_function(shell, shell.functions[name], arguments)
    elif name in _BUILTINS:
        shell.status = _BUILTINS[name](shell, arguments)
    elif program in _SHELLS:
        _run_shell(shell, words)
    elif program == "env" and arguments and not arguments[0].startswith("-"):
        child = shell.fork()
        assignments = list(takewhile(lambda argument: "=" in argument, arguments))
        if assignments:
            _export(child, assignments)
        _run_child(shell, child, partial(_exec, child, arguments[len(assignments) :] or ["env"]))
    elif program in _WRAPPERS and wrapped and not wrapped[0].startswith("-"):
        child = shell.fork()
        _run_child(shell, child, partial(_exec, child, wrapped))
    elif program == "timeout" and len(arguments) > 1 and INTEGER.fullmatch(arguments[0]) and int(arguments[0]) > 0:
        _run_with_timeout(shell, int(arguments[0]), arguments[1:])
    elif shebang := _find_shebang(shell, name):
        _run_shell(shell, [*shebang, *words])
    else:
        shell.status = run_program(shell, words)


def _find_shebang(shell: Process, path: str) -> list[str]:
    """Returns the shell with its option that runs an executable file; [] unless the file is a known shell script."""
    files = value_at(shell.run.environment.files, shell.now_s)
    if files is None or path not in files.executables:
        return []
    script = shell.read_file(path) or ""
    words = script.partition("\n")[0].removeprefix("#!").split() if script.startswith("#!") else []
    if words[:1] == ["/usr/bin/env"]:
        del words[0]
    is_shell = len(words) in (1, 2) and is_standard(words[0]) and words[0].rpartition("/")[2] in _SHELLS
    return words if is_shell else []


def _run_with_timeout(shell: Process, timeout_s: int, words: list[str]) -> None:
    child, deadline_s, outputs = shell.fork(), shell.now_s + timeout_s, shell.run.outputs
    first = len(outputs)
    _run_to_exit(child, partial(_exec, child, words))
    shell.run.budget.spend(entries=len(outputs) - first)
    outputs[first:] = [output for output in outputs[first:] if output.after_s <= deadline_s]
    shell.now_s, shell.status = min(child.now_s, deadline_s), child.status
    if child.now_s > deadline_s:  # The timeout of BusyBox becomes the command, which SIGTERM then kills.
        shell.status = TERMINATED if _SH_OF_IMAGE.get(shell.run.environment.image) is Dialect.BUSYBOX else 124


def _call_function(shell: Process, body: syntax.Command, arguments: list[str]) -> None:
    outer_arguments, outer_loops = shell.arguments, shell.loops
    shell.arguments, shell.loops = [outer_arguments[0], *arguments], 0
    shell.hidden.append({})
    try:
        _run(shell, body)
    except _ReturnError:
        pass
    finally:
        shell.arguments, shell.loops = outer_arguments, outer_loops
        shell.variables |= shell.hidden.pop()


# The shell's own commands ---------------------------------------------------------------------------------------------


def _read_number(shell: Process, command: str, arguments: list[str], default: int) -> int:
    if not arguments:
        return default
    if INTEGER.fullmatch(arguments[0]) and (int(arguments[0]) >= 0 or shell.dialect is Dialect.BASH):
        return int(arguments[0])
    if UNKNOWN in arguments[0] or arguments[0].isdigit():
        raise UnsupportedError(shell.run.quote(f"{command} {arguments[0]}"))
    raise shell.abort(f"{command}: Illegal number: {arguments[0]}")


def _exit(shell: Process, arguments: list[str]) -> int:
    shell.status = _read_number(shell, "exit", arguments, shell.status) & 255
    raise ExitError


def _return(shell: Process, arguments: list[str]) -> int:
    shell.status = _read_number(shell, "return", arguments, shell.status) & 255
    raise _ReturnError


def _jump(command: str, shell: Process, arguments: list[str]) -> int:
    levels = min(_read_number(shell, command, arguments, 1), shell.loops)
    if levels <= 0:
        return 0
    shell.status = 0
    raise _LoopJumpError(levels, is_break=command == "break")


def _exec(shell: Process, arguments: list[str]) -> int:
    shell.exit_trap, shell.functions, shell.dialect = "", {}, Dialect.BASH
    if shell.term_trap:  # An ignored signal stays ignored.
        shell.term_trap = None
    _run_words(shell, arguments)
    raise ExitError


def _run_words(shell: Process, words: list[str]) -> None:
    _run(shell, syntax.Simple([], [(syntax.Literal(word, is_quoted=True),) for word in words], []))


def _eval(shell: Process, arguments: list[str]) -> int:
    script = " ".join(arguments)
    if UNKNOWN in script:
        return _source(shell, arguments, "eval")
    if not script.strip():
        return 0
    _run_script(shell, script)
    return shell.status


def _source(shell: Process, arguments: list[str], command: str = ".") -> int:
    """Runs the commands of a file in this shell. If they are unknown, they may set any variable."""
    is_path = len(arguments) == 1 and "/" in arguments[0]  # A plain name is searched for in $PATH.
    if command == "." and is_path and (script := shell.read_file(arguments[0])) is not None:
        shell.status = 0
        with suppress(_ReturnError):
            _run_script(shell, script)
        return shell.status
    shell.run.budget.spend(entries=len(shell.variables))
    shell.has_other_variables = True
    shell.working_dir = UNKNOWN
    shell.variables = dict.fromkeys(shell.variables, UNKNOWN)
    return run_program(shell, [command, *arguments])


def _assign_unknown(command: str, shell: Process, arguments: list[str]) -> int:
    """Runs a command such as `read line`, which sets the variables that it names."""
    for argument in arguments:
        if name := NAME.match(argument):
            shell.variables[name[0]] = UNKNOWN
    return run_program(shell, [command, *arguments])


def _cd(shell: Process, arguments: list[str]) -> int:
    operands = arguments[1:] if arguments[:1] == ["--"] else arguments
    directory = None
    if len(operands) == 1 and shell.depth:  # Outside a script it would be a program, which few images have.
        directory = shell.find_directory(operands[0])
    if directory is None:
        return _enter_unknown_directory("cd", shell, arguments)
    shell.variables |= {"OLDPWD": shell.working_dir, "PWD": directory}
    shell.working_dir = directory
    return 0


def _enter_unknown_directory(command: str, shell: Process, arguments: list[str]) -> int:
    shell.variables |= {"OLDPWD": UNKNOWN, "PWD": UNKNOWN}
    shell.working_dir = UNKNOWN
    return run_program(shell, [command, *arguments])


def _shopt(shell: Process, arguments: list[str]) -> int:
    """Only notes that patterns may ignore case. Otherwise the command is unknown."""
    if "-s" in arguments and "nocasematch" in arguments:
        shell.options.add("nocasematch")
    return run_program(shell, ["shopt", *arguments])


def _set(shell: Process, arguments: list[str]) -> int:
    operands = _read_options(shell, arguments)
    if operands is None or not arguments:
        shell.write_unknown_output()
        return shell.run.guess_status(" ".join(["set", *arguments]))
    if operands or "--" in arguments:
        shell.arguments = [shell.arguments[0], *operands]
    return 0


def _shift(shell: Process, arguments: list[str]) -> int:
    count = _read_number(shell, "shift", arguments, 1)
    if count < len(shell.arguments):
        shell.run.budget.spend(entries=len(shell.arguments))
        shell.arguments = [shell.arguments[0], *shell.arguments[1 + count :]]
        return 0
    if shell.dialect is Dialect.DASH:
        raise shell.abort("shift: can't shift that many")
    return 1


def _assign(shell: Process, arguments: list[str]) -> int:
    for argument in arguments:
        name, is_assignment, value = argument.partition("=")
        if not NAME.fullmatch(name):
            shell.run.assume(f"{shell.run.quote(argument)} is a valid argument")
        elif is_assignment:
            shell.variables[name] = value
    return 0


def _export(shell: Process, arguments: list[str]) -> int:
    if arguments in ([], ["-p"]):  # It prints all variables, including those of the image.
        return run_program(shell, ["export", *arguments])
    shell.exported.update(argument.partition("=")[0] for argument in arguments)
    return _assign(shell, arguments)


def _local(shell: Process, arguments: list[str]) -> int:
    if not shell.hidden:
        raise shell.abort("local: not in a function")
    for argument in arguments:
        name = argument.partition("=")[0]
        shell.hidden[-1].setdefault(name, shell.variable(name))
    return _assign(shell, arguments)


def _unset(shell: Process, arguments: list[str]) -> int:
    if arguments[:1] == ["-f"]:
        for name in arguments[1:]:
            shell.define(name, None)
        return 0
    shell.variables |= dict.fromkeys(arguments)
    shell.exported -= set(arguments)
    return 0


def _trap(shell: Process, arguments: list[str]) -> int:
    """Only the traps for EXIT and TERM matter, because a simulated container gets no other signal that it can handle."""
    if arguments[:1] == ["--"]:
        arguments = arguments[1:]
    if len(arguments) < 2:
        shell.write_unknown_output()
        return shell.run.guess_status(" ".join(["trap", *arguments]))
    signals = {signal.upper() for signal in arguments[1:]}
    if {"TERM", "SIGTERM", "15"} & signals:
        shell.term_trap = None if arguments[0] == "-" else arguments[0]
        shell.run.traps_term = True
    if {"EXIT", "0"} & signals:
        shell.exit_trap = "" if arguments[0] == "-" else arguments[0]
    if "ERR" in arguments[1:]:
        shell.run.assume("the trap for ERR does nothing")
    return 0


def _wait(shell: Process, arguments: list[str]) -> int:
    if not set(arguments) <= shell.jobs.keys():
        return run_program(shell, ["wait", *arguments])
    shell.run.budget.spend(entries=2 * len(arguments or shell.jobs))
    run = shell.run
    jobs = [shell.jobs[process_id] for process_id in arguments or shell.jobs]
    if run.signaled_jobs and run.guess_count > run.guesses_before_signal:
        # The trap has run a program such as `kill`, which is assumed to have stopped the jobs.
        run.budget.spend(entries=len(run.signaled_jobs))
        for job in run.signaled_jobs:
            if job.now_s > shell.now_s:
                job.now_s, job.status = shell.now_s, TERMINATED
        run.signaled_jobs = []
    end_s = max((job.now_s for job in jobs), default=shell.now_s)
    sigterm = run.sigterm if run.receiver is shell and shell.term_trap else None
    if sigterm is not None and jobs and (sigterm.meets_server or sigterm.after_s < end_s):
        shell.wait_until(sigterm.after_s)
        shell.status = TERMINATED
        _handle_sigterm(shell)
        return TERMINATED
    shell.wait_until(end_s)
    return shell.jobs[arguments[-1]].status if arguments else 0


_BUILTINS: dict[str, Callable[[Process, list[str]], int]] = {
    "exit": _exit,
    "return": _return,
    "break": partial(_jump, "break"),
    "continue": partial(_jump, "continue"),
    "exec": _exec,
    "eval": _eval,
    ".": _source,
    "source": _source,
    "cd": _cd,
    "pushd": partial(_enter_unknown_directory, "pushd"),
    "popd": partial(_enter_unknown_directory, "popd"),
    "set": _set,
    "shift": _shift,
    "shopt": _shopt,
    "export": _export,
    "local": _local,
    "unset": _unset,
    "trap": _trap,
    "wait": _wait,
    **{name: partial(_assign_unknown, name) for name in ("read", "readonly", "declare", "typeset", "let", "getopts")},
}
