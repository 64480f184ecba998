"""Writes a Python function as source code, and compiles it.

The source consists only of the caller's templates and of generated names. Every value, such as a string or a field name
from an expression or a schema, is passed to the compiled code as an object (see `constant`), so it is never parsed as Python.

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import lru_cache
from itertools import count
from types import CodeType
from typing import Any

MAX_CACHED_SOURCES, MAX_CACHED_CHARS = 512, 20_000
"""The number and length of sources whose code is cached.

Functions that differ only in constants have the same source. Together they bound the keys to 10 MB. Other sources are
compiled each time.
"""


class SourceWriter:
    """Collects the lines and constants of a function.

    Attributes:
        lines: The source so far.
        indentation: The number of open blocks, including the function.
    """

    def __init__(self) -> None:
        self.lines: list[str] = []
        self._constants: dict[str, Any] = {}
        self._numbers = count()
        self.indentation = 0

    def new_name(self) -> str:
        """Returns an unused name for a variable."""
        return f"v{next(self._numbers)}"

    def constant(self, value: Any) -> str:
        """Returns a name by which the source can refer to a value."""
        name = f"c{len(self._constants)}"
        self._constants[name] = value
        return name

    def write(self, *lines: str) -> None:
        self.lines += [" " * (self.indentation + 1) + line for line in lines]

    def assign(self, expression: str) -> str:
        """Assigns an expression to a new variable, and returns the variable's name."""
        name = self.new_name()
        self.write(f"{name} = {expression}")
        return name

    @contextmanager
    def block(self, header: str) -> Iterator[None]:
        """Writes a compound statement. Its body is what is written inside the `with` statement."""
        self.write(f"{header}:")
        self.indentation += 1
        yield
        self.indentation -= 1

    def compile(self, name: str, namespace: dict[str, Any]) -> Callable[..., Any]:
        """Returns the function of this name. `namespace` has its global variables, and can be shared."""
        source = "\n".join([f"def bind({', '.join(self._constants)}):", *self.lines, f" return {name}"])
        defined: dict[str, Any] = {}
        exec(_compile_cached(source) if len(source) <= MAX_CACHED_CHARS else _compile(source), namespace, defined)
        function: Callable[..., Any] = defined["bind"](*self._constants.values())
        return function


def _compile(source: str) -> CodeType:
    return compile(source, "<generated>", "exec")


_compile_cached = lru_cache(MAX_CACHED_SOURCES)(_compile)
