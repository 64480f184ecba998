"""Answers a wrong guess of an attribute with what to write instead. A guess never works, so it is no alias.

kube.exists("pod/web")   AttributeError: … has no attribute 'exists'; `get` returns None for a missing object
kube.pods.fail()         TypeError: pods is a method; write pods(…).fail(…)
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn

MIN_SIMILARITY = 0.7
"""The cutoff for a similar name. It is below the similarity of "now" and "now_s", and above that of "set" and "get"."""


class ExplainsGuesses:
    """A base for the classes that a test uses. Its AttributeError names what to use."""

    _guesses: ClassVar[Mapping[str, str]] = {}
    """Advice for guesses that resemble no name of the class. A key has one or several names, separated by spaces.

    The advice for a verb, such as "kill", also answers the names that begin with it, such as "kill_leader".
    """

    if not TYPE_CHECKING:  # type checkers would accept every name

        def __getattr__(self, name: str) -> NoReturn:
            raise_missing_attribute(self, name)


def raise_missing_attribute(owner: ExplainsGuesses, name: str) -> NoReturn:
    """Raises the AttributeError for a name that the ordinary lookup has not found."""
    try:
        object.__getattribute__(owner, name)
    except AttributeError as error:
        if name.startswith("_") or hasattr(type(owner), name):  # in the latter case, a property has raised the error
            raise
        # Without a name, a traceback adds no suggestion of its own, such as `leader` for `lease`.
        raise AttributeError(f"{error}; {_advise(owner, name)}", name=None, obj=owner) from None
    raise AttributeError(name)


def _advise(owner: ExplainsGuesses, name: str) -> str:
    from difflib import get_close_matches  # noqa: PLC0415 - only an error needs it

    guesses = {guess: advice for names, advice in owner._guesses.items() for guess in names.split()}
    if name in guesses:
        return guesses[name]
    public = [each for each in dir(owner) if not each.startswith("_")]
    verb = name.partition("_")[0]
    if verb in public:  # such as "wait_for"
        return f"did you mean {verb!r}?"
    # "kill_leader" gets the advice for "kill", and not the similar "wait_leader". But "run_operater" is only misspelled.
    if verb in guesses and not any(each.startswith(f"{verb}_") for each in public):
        return guesses[verb]
    if longer := [each for each in public if each.startswith(f"{name}_")]:  # such as "crash_loop" for "crash"
        return f"did you mean {' or '.join(map(repr, longer))}?"
    if similar := get_close_matches(name, public, n=1, cutoff=MIN_SIMILARITY):
        return f"did you mean {similar[0]!r}?"
    return f"it has {', '.join(public)}"


def needs_call[F: Callable[..., Any]](handle: type, call: str = "") -> Callable[[F], F]:
    """Marks a method that users take for a `handle` itself. Each method of the handle then says what to write.

    `call` is the text that returns the handle. The default is a call of the marked method.
    """

    def decorate(method: F) -> F:
        for name in dir(handle):
            if not name.startswith("_") and inspect.isfunction(getattr(handle, name)):
                # A bound method looks up its attributes in its function.
                setattr(method, name, partial(_reject, method.__name__, f"{call or f'{method.__name__}(…)'}.{name}(…)"))
        return method

    return decorate


def _reject(name: str, advice: str, /, *_: object, **__: object) -> NoReturn:
    raise TypeError(f"{name} is a method; write {advice}")
