"""The certificate directory (--cert-dir): user-supplied certificates, and those that the API server generates.

    ca.crt, ca.key                          the cluster CA, which signs client certificates and CSRs
    apiserver.crt, apiserver.key            the serving certificate
    front-proxy-ca.crt, front-proxy-ca.key  the CA of the client certificate for aggregated API servers

Existing files are used, and missing ones are generated. The only file that is ever replaced is a serving certificate that
we generated. If a CA's certificate exists without its key (kubeadm's external CA mode), or the key alone, we generate
kvcluster-ca.crt and kvcluster-ca.key beside it.

Upstream: the file names are those of kubeadm.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from apiserver.config import CERT_DIR_WAY_OUT
from kvcluster.support.files.own_dir import check_own_dir, make_own_dir
from kvcluster.support.files.user_files import read_file
from kvcluster.support.security.pki import (
    KeyPair,
    PkiError,
    choose_server_name,
    find_pair,
    find_validity_problem,
    is_generated,
    is_valid_for,
    issue_serving,
    load_pair,
    make_ca,
    write_pair,
)
from kvcluster.support.security.trust import split_certificates

CLUSTER_CA, FRONT_PROXY_CA, SERVING = "ca", "front-proxy-ca", "apiserver"


class CertDir:
    """Reads a certificate directory and generates missing files. Methods raise OSError, or PkiError for invalid files."""

    def __init__(self, path: Path) -> None:
        check_own_dir(path, way_out=CERT_DIR_WAY_OUT)  # whoever can put a CA there is an administrator
        self._path = path

    def ca_files(self, name: str = CLUSTER_CA) -> tuple[Path, Path]:
        """Returns the paths of the certificate and the key of a CA. They need not exist."""
        return self._files(self._ca_name(name))

    def find_ca(self, name: str = CLUSTER_CA) -> KeyPair | None:
        """Returns a CA, or None if it is missing. A CA that is not valid now raises PkiError: nobody would accept it."""
        ca = self._find(self._ca_name(name))
        if ca is not None and (problem := find_validity_problem(ca)):
            files = " ".join(file.name for file in self._list_invalid_files())
            raise PkiError(
                f"the CA {self.ca_files(name)[0]} {problem}. If the clock of this host is right, move these files out "
                f"of {self._path}, and the next start generates new ones: {files}. Clients then need a new kubeconfig."
            )
        return ca

    def _list_invalid_files(self) -> list[Path]:
        """Returns the files of the CAs that are not valid now, and of a serving certificate that we issued with one."""
        files: list[Path] = []
        serving = self._find(SERVING)
        for name in (CLUSTER_CA, FRONT_PROXY_CA):
            ca = self._find(self._ca_name(name))
            if ca is not None and find_validity_problem(ca):
                files += self.ca_files(name)
                # Without its CA, the serving certificate would count as the user's, and stay.
                if serving is not None and is_generated(serving, ca):
                    files += self._files(SERVING)
        return files

    def ensure_ca(self, name: str = CLUSTER_CA) -> KeyPair:
        """Returns a CA, which is generated if it is missing."""
        return self.find_ca(name) or self._write(self._ca_name(name), generate_ca(name))

    def supplied_serving_files(self, ca: KeyPair) -> tuple[Path, Path] | None:
        """Returns the paths of the serving certificate and its key, if the user has supplied them."""
        pair = self._find(SERVING)
        return None if pair is None or is_generated(pair, ca) else self._files(SERVING)

    def ensure_serving(self, ca: KeyPair, names: Sequence[str]) -> KeyPair:
        """Returns the serving certificate. It is generated if it is missing.

        A generated certificate is also replaced if it does not cover all `names`, is not valid yet, or expires soon.
        """
        existing = self._find(SERVING)
        if existing is not None and (not is_generated(existing, ca) or is_valid_for(existing, names)):
            return existing
        return self._write(SERVING, issue_serving(ca, names))

    def server_name(self, host: str) -> str:
        """Returns the tls-server-name for clients of `host`; "" if they need none, or there is no serving certificate."""
        pair = self._find(SERVING)
        return "" if pair is None else choose_server_name(pair.certificate, host)

    def ca_bundle(self, ca: KeyPair) -> bytes:
        """Returns the certificates that clients must trust, in PEM: the cluster CA and any user-supplied certificates."""
        certificates = [ca.certificate]
        if files := self.supplied_serving_files(ca):
            certificates += (read_file(path) for path in (self._files(CLUSTER_CA)[0], files[0]) if path.exists())
        return b"".join(dict.fromkeys(pem for bundle in certificates for pem in split_certificates(bundle)))

    def _files(self, name: str) -> tuple[Path, Path]:
        return self._path / f"{name}.crt", self._path / f"{name}.key"

    def _ca_name(self, name: str) -> str:
        certificate, key = self._files(name)
        return name if certificate.exists() == key.exists() else f"kvcluster-{name}"

    def _find(self, name: str) -> KeyPair | None:
        pair = find_pair(self._path, name)
        if pair is not None:
            try:
                load_pair(pair)
            except PkiError as error:
                raise PkiError(f"{self._path / name}.crt and {name}.key: {error}") from error
        return pair

    def _write(self, name: str, pair: KeyPair) -> KeyPair:
        make_own_dir(self._path, way_out=CERT_DIR_WAY_OUT)
        write_pair(self._path, name, pair)
        return pair


def generate_ca(name: str = CLUSTER_CA) -> KeyPair:
    """Generates a CA with the Common Name that kubeadm gives it."""
    return make_ca("kubernetes" if name == CLUSTER_CA else name)
