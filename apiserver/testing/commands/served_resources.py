"""Resolves the names and kinds of resources, with a cache of the server's discovery documents.

A CRD can be deleted or change its versions at any time. The server then responds with 404, as it does for a missing
object. Only a 404 that names the object proves that it is absent; any other one discards the cache.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus

from apiserver.client import Client, Discovery, ManifestError, Object, ServedResource, discover
from apiserver.errors import StatusError
from kvcluster.support.timing import unpatched

POLL_S = 0.1
"""The delay between two reads of discovery, which cannot be watched. A new CRD is noticed this much later at most."""


def is_unserved(error: StatusError) -> bool:
    """Returns whether the server has rejected the path of a request, as opposed to not finding the object."""
    return error.code == HTTPStatus.NOT_FOUND and not (error.details or {}).get("name")


@contextmanager
def ignoring_absence() -> Iterator[None]:
    """Suppresses the error that an object does not exist, but not the error that its resource is not served."""
    try:
        yield
    except StatusError as error:
        if error.code != HTTPStatus.NOT_FOUND or is_unserved(error):
            raise


class ServedResources:
    """The resources of one server.

    Args:
        client: The client that reads discovery.
        attempts: How often discovery is read before a resource counts as unknown.
    """

    def __init__(self, client: Client, attempts: int = 1) -> None:
        self._client = client
        self._attempts = attempts
        self._discovery = Discovery([], [])

    async def refresh(self) -> Discovery:
        self._discovery = await discover(self._client)
        return self._discovery

    def forget(self) -> None:
        self._discovery = Discovery([], [])

    async def _look_up(self, find: Callable[[Discovery], ServedResource | None]) -> ServedResource | None:
        resource = find(self._discovery)
        for attempt in range(self._attempts):
            if resource is not None:
                break
            if attempt:
                await unpatched.sleep(POLL_S)
            resource = find(await self.refresh())
        return resource

    async def find(self, name: str) -> ServedResource | None:
        """Returns the resource that kubectl would call `name`, or None if it is not served."""
        return await self._look_up(lambda discovery: discovery.find(name))

    async def find_kind(self, group: str, kind: str) -> ServedResource | None:
        """Returns the resource of a kind, or None if it is not served in any version."""
        return await self._look_up(lambda discovery: discovery.find_kind(group, kind))

    async def resolve(self, name: str) -> ServedResource:
        """Returns the resource that `find` finds. Raises ValueError if there is none."""
        return await self.find(name) or self._discovery.resolve(name)

    async def resolve_kind(self, obj: Object) -> ServedResource:
        """Returns the resource of an object. Raises ManifestError unless its kind is served in its version."""
        api_version, kind = str(obj["apiVersion"]), str(obj["kind"])
        group = api_version.rpartition("/")[0]
        resource = await self._look_up(
            lambda discovery: discovery.find_kind(group, kind) if discovery.serves(api_version, kind) else None
        )
        if resource is None:
            from apiserver.diagnosis.unserved_kinds import explain_unserved_kind  # noqa: PLC0415 - only for errors

            raise ManifestError(await explain_unserved_kind(self._client, self._discovery, api_version, kind))
        return resource

    async def retry_if_stale[Result](self, command: Callable[[], Awaitable[Result]]) -> Result:
        """Runs a command that resolves a resource and uses it; once more if the cached resource is no longer served."""
        try:
            return await command()
        except StatusError as error:
            if not is_unserved(error):
                raise
        self.forget()
        return await command()
