"""Fault "lost-response": the operator assumes that a failed request has changed nothing.

A database and its client need the same password. If the response to the first create is lost, the retry generates another
password. The database keeps the first one, and the client gets the second.
"""

from base64 import b64decode
from secrets import token_hex

from api import Api, Object
from controller import choose, run
from manifests import build_secret


def faulty(api: Api, site: Object) -> None:
    name, password = site["metadata"]["name"], token_hex()
    api.ensure("secrets", build_secret(f"{name}-database", password))
    api.ensure("secrets", build_secret(f"{name}-client", password))
    api.set_phase(site, "Ready")


def corrected(api: Api, site: Object) -> None:
    """Copies the password that is stored, whichever attempt has generated it."""
    name = site["metadata"]["name"]
    stored = api.ensure("secrets", build_secret(f"{name}-database", token_hex()))
    api.ensure("secrets", build_secret(f"{name}-client", b64decode(stored["data"]["password"]).decode()))
    api.set_phase(site, "Ready")


if __name__ == "__main__":
    run(choose(faulty, corrected))
