"""The exit codes that `apiserver try` and `apiserver explore` share."""

INVALID = 1
"""The check has found an error."""
NOT_RUN = 2
"""The check could not run."""
UNKNOWN = 3
"""With `try --strict`: the readiness of an object is unknown."""
