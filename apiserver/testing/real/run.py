"""One pytest run on a real cluster: its ID, and the objects that it has created.

The workers of pytest-xdist share the inventory through a directory. Several tests can therefore claim one CRD, and the
last one deletes it. The process that has started the workers deletes what they leave behind when they are killed.
"""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

from apiserver.client import Object, ResourceName
from kvcluster.support.files.file_locks import acquire_lock_file
from kvcluster.support.timing import unpatched

RUN_LABEL = "pytest.kvcluster/run"
"""The label of every object that the tests create. Its value is the ID of the run."""
NAMESPACES = ResourceName("", "v1", "namespaces")
LOCK_POLL_S = 0.02
"""The delay between two attempts to lock the inventory: about the time of one write, for which the lock is held."""

Skip = Callable[[str], NoReturn]
"""Skips the running test, with a reason."""


class Created(NamedTuple):
    """An object that a request of the run has created."""

    resource: ResourceName
    name: str
    namespace: str | None
    uid: str

    def __str__(self) -> str:
        reference = f"{self.resource.plural}/{self.name}"
        if self.namespace:
            return f"{reference} in {self.namespace}"
        return reference


class Inventory:
    """The objects that the run has created, and their owners.

    An owner is a test or a session that uses the object. It is identified by the name of its namespace, such as
    "pytest-0a1b2c3d4e". An object has several owners if, for example, two parallel tests apply the same CRD.
    """

    def __init__(self, directory: str) -> None:
        self._directory = Path(directory)
        self._execute(
            "CREATE TABLE IF NOT EXISTS claims"
            " (api_group, version, plural, name, namespace, uid, owner, UNIQUE (uid, owner))"
        )

    def _execute(self, statement: str, *values: str | None) -> list[Any]:
        with closing(sqlite3.connect(self._directory / "inventory", isolation_level=None)) as database:
            database.execute("PRAGMA synchronous = OFF")  # nobody reads it after a crash of the host
            return database.execute(statement, values).fetchall()

    def claim(self, obj: Created, owner: str) -> None:
        row = (*obj.resource, obj.name, obj.namespace, obj.uid, owner)
        self._execute("INSERT OR IGNORE INTO claims VALUES (?, ?, ?, ?, ?, ?, ?)", *row)

    def release(self, obj: Created, owner: str) -> None:
        self._execute("DELETE FROM claims WHERE uid = ? AND owner = ?", obj.uid, owner)

    def remove(self, obj: Created) -> None:
        self._execute("DELETE FROM claims WHERE uid = ?", obj.uid)

    def list_owners(self, uid: str) -> list[str]:
        return [owner for (owner,) in self._execute("SELECT owner FROM claims WHERE uid = ?", uid)]

    def list_objects(self, owner: str | None = None) -> list[Created]:
        """Returns the objects of one owner, or of all, in the order of their creation."""
        rows = self._execute("SELECT * FROM claims WHERE owner = coalesce(?, owner) ORDER BY rowid", owner)
        objects = []
        for group, version, plural, name, namespace, uid, _ in rows:
            objects.append(Created(ResourceName(group, version, plural), name, namespace, uid))
        return list(dict.fromkeys(objects))  # an object has one row for each of its owners

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Locks the inventory against all other tests of the run.

        Without the lock, one test could claim a CRD just after another test has found itself to be the last owner, and
        the CRD would be deleted while it is in use.
        """
        while True:
            try:
                unlock = acquire_lock_file(self._directory / "lock")
                break
            except BlockingIOError:
                await unpatched.sleep(LOCK_POLL_S)
        try:
            yield
        finally:
            unlock()


class Run(NamedTuple):
    """What all processes of a run share.

    Attributes:
        id: The value of RUN_LABEL.
        inventory: The objects that the run has created, except for those in the namespace of their test.
        allowed_namespaces: The existing namespaces in which tests may create objects.
    """

    id: str
    inventory: Inventory
    allowed_namespaces: frozenset[str]

    def has_created(self, obj: Object) -> bool:
        return bool(self.inventory.list_owners(obj["metadata"].get("uid") or ""))


class Scope(NamedTuple):
    """A test or a session.

    Attributes:
        namespace: The scope's own namespace, which takes the place of "default". The inventory uses this name for the
            scope as an owner.
        run: The run that it belongs to.
        skip: Skips a test that cannot run on a real cluster.
        seen: The plural and the name of each object that its clients have got from the server.
    """

    namespace: str
    run: Run
    skip: Skip
    seen: set[tuple[str, str]]

    def list_namespaces(self) -> list[str]:
        """Returns the scope's own namespace, and the other namespaces that the scope has created."""
        created = self.run.inventory.list_objects(owner=self.namespace)
        return [obj.name for obj in created if obj.resource == NAMESPACES]
