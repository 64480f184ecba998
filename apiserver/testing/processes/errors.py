"""The error of a user's process that cannot be started."""


class OperatorStartError(ValueError):
    """The process of an operator or of the pod rule `run` cannot be started.

    For example, its executable or a Secret of its pod is missing.
    """


class ProgramError(OperatorStartError):
    """The test's rule does not fit a container. That is a mistake of the test, and no failure of the container."""
