"""Searches for answers to a script's unknown conditions with which the script does not fail.

In `if [ ! -f /cert ]; then exit 1; fi`, the failure comes only from the guess that the condition is true. So a failing script is
interpreted again with other answers, the newest condition first, because that is the likeliest cause.

Most conditions do not matter: after `if [ -f /extra ]; then echo extra; fi`, the shell has the same state with both answers. The
conditions after a state are tried only once, so twenty such lines cost twenty runs, and not a million.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from math import inf

from apiserver.nodes.simulated.shell.budget import Budget
from apiserver.nodes.simulated.shell.process import Result, Turns

_UNDECIDED = "the script succeeds, because it has too many unknown conditions to try them all"


def find_best_run(interpret: Callable[[Turns], Result], budget: Budget) -> tuple[Result, Turns | None]:
    """Returns a run that does not fail with its turns, or the first run if all runs fail.

    `interpret` spends `budget`. If that ends the search, success is assumed, and the turns are None.
    """
    first = interpret(())
    if not first.exit_code:
        return first, ()
    hosts = dict.fromkeys(first.hosts)
    known_states: set[Hashable] = set()
    # Each entry is a failed run: its turns, and the conditions that are left to turn.
    unexplored: list[tuple[Turns, range]] = [((), range(first.condition_count))]
    while unexplored:
        earlier_turns, conditions = unexplored.pop()
        if not conditions:
            continue
        unexplored.append((earlier_turns, conditions[:-1]))
        turned = conditions[-1]
        turns = (*earlier_turns, turned)
        result = interpret(turns)
        hosts |= dict.fromkeys(result.hosts)

        # A loop that sleeps past the time of the failure may use up the budget, but it has shown what it does.
        if budget.is_used_up and not first.after_s < result.abandoned_s < inf:
            return Result(first.after_s, 0, [], [_UNDECIDED], first.guesses, may_serve=True, hosts=tuple(hosts)), None
        if not result.exit_code:
            return result._replace(hosts=tuple(hosts)), turns

        known_from = (count for count, state in result.states if count > turned and state in known_states)
        new_conditions = range(turned + 1, next(known_from, result.condition_count))
        known_states.update(state for _, state in result.states)
        unexplored.append((turns, new_conditions))
    return first._replace(hosts=tuple(hosts)), ()
