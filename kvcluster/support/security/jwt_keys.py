"""Prepares the keys that sign and verify JSON Web Tokens, for every version of PyJWT that pyproject.toml allows."""

from __future__ import annotations

from typing import Any


def bind_key(key: Any, algorithm: str) -> Any:
    """Returns the argument `key` for `jwt.encode` and `jwt.decode`.

    Since version 2.16, PyJWT warns about a key that is not a `jwt.Key`, and that warning fails a test suite that runs with
    `-W error`. Earlier versions do not have that class, and take the key as it is.

    Args:
        key: A key of `cryptography`, the bytes of a key in PEM format, or the bytes of an HMAC secret.
        algorithm: The only algorithm that the key is used with, such as "ES256".

    Raises:
        jwt.InvalidKeyError: The key does not fit the algorithm. Before PyJWT 2.16, only the use of the key fails.
    """
    import jwt  # noqa: PLC0415 - PyJWT is slow to load

    key_class = getattr(jwt, "Key", None)
    if key_class is None:
        return key
    return key_class.load(key, algorithm)
