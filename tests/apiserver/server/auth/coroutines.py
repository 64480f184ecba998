"""Runs authorizers that need no webhook, and so never wait."""


def finish(coroutine):
    """Returns the result of a coroutine, and fails if it waits."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the coroutine waits")
