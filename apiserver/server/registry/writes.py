"""Write: the description of one update, which the registry applies and retries on a conflict."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from apiserver.objects.kinds import Resource
from apiserver.objects.meta import Object, deep_copy
from apiserver.server.admission import WriteOptions

Change = Callable[[Object], Object]
"""Returns the changed object. May not change its argument, but the result may share unchanged fields with it, also those of its
metadata, spec and status. May raise StatusError.

It is called in a thread if the object is large.
"""


class Write(NamedTuple):
    """An update of one object.

    resource           in the requested version, in which `change` gets and returns the object
    namespace          "" if the resource has none
    name               of the object
    change             called again, with the newest object, if another write came first
    subresource        such as "status"; "" for the object itself
    options            who writes, and how
    is_replaced        the client has sent the whole object (PUT), whose uid says which object it means
    is_internal        the server's own change: it may change any field, and leaves generation and managedFields as they are.
                       Of what it changes, only metadata and status are validated
    """

    resource: Resource
    namespace: str
    name: str
    change: Change
    subresource: str = ""
    options: WriteOptions = WriteOptions()
    is_replaced: bool = False
    is_internal: bool = False


def own(part: Object, old: Object, levels: int = 2) -> None:
    """Copies what a changed object, or a part of it, shares with the old one, so that it can be changed in place.

    managedFields stay shared: they are a third of a pod, and nobody changes them in place.
    """
    for name, value in part.items():
        if type(value) is not dict and type(value) is not list:
            continue
        before = old.get(name)
        if value is before:
            if name != "managedFields":
                part[name] = deep_copy(value)
        elif levels > 1 and type(value) is dict and type(before) is dict:
            own(value, before, levels - 1)


def edited(edit: Callable[[Object], object]) -> Change:
    """Makes a `Change` of a function that changes an object in place."""

    def change(old: Object) -> Object:
        obj = {**old, "metadata": dict(old["metadata"])}
        own(obj, old)
        edit(obj)
        return obj

    return change
