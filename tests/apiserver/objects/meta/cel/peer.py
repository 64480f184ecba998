"""Evaluates expressions with Google's C++ CEL evaluator. This program runs on Python 3.14, for which that library has a build.

It reads `(variables, expressions)` from stdin, and prints a list with the value of each expression, or "error". Both are pickled,
because JSON has no bytes, and does not keep the types of the keys of a map.
"""

import pickle
import sys

from cel_expr_python import cel
from cel_expr_python.ext import ext_strings


def evaluate(environment, text, variables):
    try:
        result = environment.compile(text).eval(data=variables)
        return "error" if result.type().name() == "ERROR" else result.plain_value()
    except RuntimeError, ValueError, TypeError:
        return "error"


def main():
    variables, texts = pickle.load(sys.stdin.buffer)
    environment = cel.NewEnv(variables=dict.fromkeys(variables, cel.Type.DYN), extensions=[ext_strings.ExtStrings()])
    pickle.dump([evaluate(environment, text, variables) for text in texts], sys.stdout.buffer)


if __name__ == "__main__":
    main()
