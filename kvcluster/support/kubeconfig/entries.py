"""Reads and merges kubeconfig files, and selects the entries of one context.

Upstream: client-go tools/clientcmd/loader.go and api/v1.
"""

from __future__ import annotations

import os
from base64 import b64decode
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from stat import S_ISREG
from typing import Any, Literal

from kvcluster.support.encoding.document_files import read_first_document
from kvcluster.support.encoding.documents import DocumentError
from kvcluster.support.files.hidden_paths import hide_from_pods
from kvcluster.support.files.user_files import read_file

MAX_LISTED_FILES = 16
"""The results of `list_servers` that are kept, so that not every test parses the user's files. Others are read again."""

_PATH_FIELDS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")
_CLUSTER = {
    **dict.fromkeys(("server", "tls-server-name", "certificate-authority", "proxy-url"), str),
    "insecure-skip-tls-verify": bool,
    "disable-compression": bool,
    "certificate-authority-data": bytes,
    "extensions": [{"name": str}],
}
_PLUGIN = {
    **dict.fromkeys(("command", "apiVersion", "installHint", "interactiveMode"), str),
    "args": [str],
    "env": [{"name": str, "value": str}],
    "provideClusterInfo": bool,
}
_USER = {
    **dict.fromkeys(("client-certificate", "client-key", "token", "tokenFile"), str),
    **dict.fromkeys(("username", "password", "as", "as-uid"), str),
    "client-certificate-data": bytes,
    "client-key-data": bytes,
    "as-groups": [str],
    "as-user-extra": {"*": [str]},
    "auth-provider": {"name": str},
    "exec": _PLUGIN,
}
_CONFIG = {
    "apiVersion": str,
    "current-context": str,
    "preferences": {"colors": bool},
    "clusters": [{"name": str, "cluster": _CLUSTER}],
    "users": [{"name": str, "user": _USER}],
    "contexts": [{"name": str, "context": {"cluster": str, "user": str, "namespace": str}}],
}
"""The types of the fields. `bytes` is a string in base64, and "*" stands for any key. Unknown fields are ignored."""
_TYPE_NAMES = {
    str: "a string; put quotes around it",
    bool: "true or false, without quotes",
    list: "a list",
    dict: "a map",
}


class KubeconfigError(Exception):
    """A kubeconfig file is missing or invalid. The message names the file and the entry."""


class ContextDocument(dict[str, Any]):
    """A kubeconfig with one context. Its repr omits the credentials, because pytest prints arguments in tracebacks."""

    def __repr__(self) -> str:
        return f"ContextDocument({self['current-context']})"


@dataclass(repr=False)
class Entry:
    """A context, a cluster or a user. The paths in `fields` are absolute, and `location` names it in errors."""

    name: str
    fields: dict[str, Any]
    location: str

    def error(self, problem: str) -> KubeconfigError:
        return KubeconfigError(f"{self.location}: {problem}")


@dataclass(repr=False)
class Selection:
    """A context with its cluster and its user, which has no fields if it is anonymous."""

    context: Entry
    cluster: Entry
    user: Entry


def list_user_files() -> list[Path]:
    """Returns the files of KUBECONFIG that exist, or else ~/.kube/config. Raises KubeconfigError if there is none."""
    names = os.environ.get("KUBECONFIG") or os.path.expanduser("~/.kube/config")
    files = [Path(name) for name in dict.fromkeys(names.split(os.pathsep)) if os.path.exists(name)]
    if not files:
        raise KubeconfigError(f"{names}: No such file or directory")
    return files


def select_context(files: Sequence[Path], context: str = "") -> Selection:
    """Merges the files, and selects a context, or else the current one. Raises KubeconfigError.

    As in kubectl, the first entry with a name wins, and so does the first current-context.
    """
    entries: dict[str, dict[str, Entry]] = {"context": {}, "cluster": {}, "user": {}}
    for file in files:
        document = _read(file)
        _check_types(document, _CONFIG, f"{file}: ", "")
        if document.get("apiVersion") not in (None, "", "v1"):
            raise KubeconfigError(f"{file}: apiVersion must be v1")
        context = context or document.get("current-context") or ""
        for kind, known in entries.items():
            entries[kind] = _list_entries(file, document, kind) | known
    origin = os.pathsep.join(map(str, files))

    def find(kind: str, name: str) -> Entry:
        if name in entries[kind]:
            return entries[kind][name]
        problem = f"no {kind} named {name!r}" if name or kind != "context" else "no current-context"
        raise KubeconfigError(f"{origin}: {problem}; there are: {', '.join(entries[kind]) or 'none'}")

    # The file of a webhook often has only entries without names.
    if "" in entries["cluster"]:
        entries["context"].setdefault("", Entry("", {}, origin))
    chosen = find("context", context)
    cluster = find("cluster", chosen.fields.get("cluster") or "")
    user_name = chosen.fields.get("user") or ""
    # kubectl asks for a password if the user of an https:// server is missing.
    needs_user = user_name and entries["user"] and str(cluster.fields.get("server")).startswith("https:")
    if not needs_user:
        entries["user"].setdefault(user_name, Entry(user_name, {}, origin))
    return Selection(chosen, cluster, find("user", user_name))


def extract_context(files: Path | Sequence[Path], context: str = "") -> ContextDocument:
    """Returns a kubeconfig with only one context, and with absolute paths. Raises KubeconfigError.

    Upstream: `kubectl config view --minify --raw`.
    """
    selection = select_context([files] if isinstance(files, Path) else files, context)
    chosen, cluster, user = selection.context, selection.cluster, selection.user
    document = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": chosen.name,
        "contexts": [{"name": chosen.name, "context": chosen.fields}],
        "clusters": [{"name": cluster.name, "cluster": cluster.fields}],
        "users": [{"name": user.name, "user": user.fields}] if user.fields or user.name else [],
    }
    return ContextDocument(document)


def decode_base64(text: str) -> bytes:
    """Decodes like Go, which skips line breaks and nothing else. Raises ValueError."""
    return b64decode(text.replace("\r", "").replace("\n", ""), validate=True)


def list_servers(file: Path, field: Literal["server", "proxy-url"] = "server") -> Sequence[str]:
    """Returns the URLs of all servers of a kubeconfig, or of their proxies; none if the file is missing or invalid."""
    try:
        status = file.stat()
    except OSError:
        return ()
    urls = _list_servers(file.absolute(), status.st_mtime_ns, status.st_size) if S_ISREG(status.st_mode) else ()
    return [url for name, url in urls if name == field]


@lru_cache(MAX_LISTED_FILES)
def _list_servers(file: Path, modified_ns: int, size: int) -> Sequence[tuple[str, str]]:
    try:
        entries = _read(file).get("clusters")
    except KubeconfigError:
        return ()
    urls: list[tuple[str, str]] = []
    for entry in entries if isinstance(entries, list) else ():
        cluster = entry.get("cluster") if isinstance(entry, dict) else None
        if isinstance(cluster, dict):
            urls += [(field, str(cluster[field])) for field in ("server", "proxy-url") if cluster.get(field)]
    return tuple(urls)


def _read(file: Path) -> dict[str, Any]:
    hide_from_pods(file)
    try:
        document = read_first_document(read_file(file)).value or {}  # an empty file is one without clusters
    except OSError as error:
        raise KubeconfigError(f"{file}: {error.strerror or error}") from error
    except DocumentError as error:
        raise KubeconfigError(f"{file}: {error}") from None
    if not isinstance(document, dict) or (document.get("kind") or "Config") != "Config":
        raise KubeconfigError(f"{file}: not a kubeconfig (a mapping of kind Config)")
    return document


def _check_types(value: Any, shape: Any, origin: str, path: str) -> None:
    """Raises KubeconfigError for a value of the wrong type. As in kubectl, that includes the entries of other contexts."""
    if value is None:
        return
    expected = type(shape) if isinstance(shape, list | dict) else shape
    if expected is bytes:
        try:
            decode_base64(value)
        except ValueError, AttributeError:
            raise KubeconfigError(f"{origin}{path} is not base64") from None
    elif not isinstance(value, expected):
        raise KubeconfigError(f"{origin}{path} must be {_TYPE_NAMES[expected]}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            _check_types(item, shape[0], origin, f"{path}[{index}]")
    elif isinstance(value, dict):
        for key, item in value.items():
            if inner := shape.get(key) or shape.get("*"):
                _check_types(item, inner, origin, f"{path}.{key}".lstrip("."))


def _list_entries(file: Path, document: dict[str, Any], kind: str) -> dict[str, Entry]:
    """Returns the contexts, clusters or users of a file by name. A relative path belongs to the directory of that file."""
    entries: dict[str, Entry] = {}
    for item in filter(None, document.get(f"{kind}s") or ()):
        name, fields = item.get("name") or "", item.get(kind) or {}
        if name in entries:
            raise KubeconfigError(f"{file}: {kind}s: duplicate name {name!r}")
        for field in _PATH_FIELDS:
            if isinstance(fields.get(field), str) and fields[field]:
                fields[field] = os.path.abspath(file.parent / fields[field])
        plugin = fields.get("exec") if kind == "user" else None
        if plugin and os.path.dirname(plugin.get("command") or ""):  # a bare name is searched in PATH
            plugin["command"] = os.path.abspath(file.parent / plugin["command"])
        entries[name] = Entry(name, fields, f"{file}: {kind} {name!r}")
    return entries
