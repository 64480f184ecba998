"""The files that clients of a fake cluster read and change: the kubeconfig, and kubectl's cache."""

from __future__ import annotations

import os
import re
import shutil
from functools import lru_cache
from typing import Any

from apiserver.cluster.kubeconfig import build_kubeconfig, format_kubeconfig
from apiserver.server import Credentials
from kvcluster.support.files.private_dir import PrivateDir
from kvcluster.support.files.private_files import write_private_file
from kvcluster.support.files.user_files import read_file

PLACEHOLDER_HOST = "host.invalid"
_format_kubeconfig = lru_cache(maxsize=1)(format_kubeconfig)
"""Every test with `kube` writes a kubeconfig, and most differ only in their port. So the YAML is built once."""


class ClientFiles:
    """A private directory with the administrator's kubeconfig, until `close`.

    Attributes:
        kubeconfig: The path of the kubeconfig.
    """

    def __init__(self, url: str, credentials: Credentials) -> None:
        self._directory = PrivateDir()
        self._url, self._credentials = url, credentials
        placeholder = f"{url.partition('://')[0]}://{PLACEHOLDER_HOST}"
        self._original = _format_kubeconfig(placeholder, credentials).replace(placeholder, url).encode()
        self.kubeconfig = self._directory.create_file("kubeconfig", self._original)
        self._shared_cache = _find_shared_cache(url)
        self._remove_shared_cache()  # another server may have had the port

    def build_document(self) -> dict[str, Any]:
        """Builds the original content of the kubeconfig."""
        return build_kubeconfig(self._url, self._credentials)

    def read(self) -> bytes:
        """Returns the kubeconfig as clients have changed it; b"" if they have not, or have removed it."""
        content = read_file(self.kubeconfig) if self.kubeconfig.is_file() else b""
        return b"" if content == self._original else content

    def restore(self, kubeconfig: bytes | None) -> None:
        """Removes all but the kubeconfig, and gives it a result of `read`. None leaves it as it is."""
        self._remove_shared_cache()
        for path in self.kubeconfig.parent.iterdir():
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path, ignore_errors=True)
            elif path != self.kubeconfig:
                path.unlink(missing_ok=True)
        if kubeconfig is not None:
            write_private_file(self.kubeconfig, kubeconfig or self._original)

    def close(self) -> None:
        self._remove_shared_cache()
        self._directory.cleanup()

    def _remove_shared_cache(self) -> None:
        if os.path.lexists(self._shared_cache):
            shutil.rmtree(self._shared_cache, ignore_errors=True)


def _find_shared_cache(url: str) -> str:
    """Returns where kubectl caches the discovery documents of this address, if it runs outside `kube.env()`.

    It trusts them for hours, although a fake cluster lasts for one test. Upstream: computeDiscoverCacheDir in cli-runtime.
    """
    parent = os.environ.get("KUBECACHEDIR") or os.path.expanduser("~/.kube/cache")
    return os.path.join(parent, "discovery", re.sub(r"[^(\w/.)]", "_", url.partition("://")[2]))
