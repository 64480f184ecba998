"""Rejects a namespace or a name that cannot be part of a key in the store.

No object has such a key, so a read checks it only after it has found nothing. The error must not be NotFound, which clients
take for "already deleted".

Upstream: NamespaceKeyFunc in apiserver/pkg/registry/generic/registry, and prepareKey in apiserver/pkg/storage/etcd3.
"""

from __future__ import annotations

from apiserver.errors import StatusError, bad_request
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import check_path_segment, go_quote


def check_key(resource: Resource, namespace: str, name: str) -> None:
    """Raises BadRequest for an empty namespace or an invalid name, and 500 for the namespaces "." and ".."."""
    if resource.namespaced and not namespace:
        raise bad_request("Namespace parameter required.")
    if not name:
        raise bad_request("Name parameter required.")
    if problems := check_path_segment(name):
        raise bad_request(f"Name parameter invalid: {go_quote(name)}: {';'.join(problems)}")
    if namespace in (".", ".."):  # any other invalid namespace just has no objects
        directory = f"{resource.group}/{resource.plural}" if resource.is_custom else resource.plural
        key = f"/{directory}/{namespace}/{name}"
        raise StatusError(500, "", f"invalid key: {go_quote(key)}")
