"""Authenticates bootstrap tokens, static tokens and client certificates. Tokens never appear in logs or errors.

Upstream: plugin/pkg/auth/authenticator/token/bootstrap, apiserver/pkg/authentication/token/tokenfile and
apiserver/pkg/authentication/request/x509.
"""

from __future__ import annotations

import csv
import hashlib
import hmac
import re
from base64 import b64decode
from collections.abc import Awaitable, Callable
from typing import Any

from apiserver.objects.meta import Object, parse_time
from apiserver.server.auth.user import User, with_authenticated
from kvcluster.support.files.user_files import read_text_file

SECRET_TYPE = "bootstrap.kubernetes.io/token"
NAMESPACE = "kube-system"
NAME_PREFIX = "bootstrap-token-"
USER_PREFIX, GROUP = "system:bootstrap:", "system:bootstrappers"
_TOKEN = re.compile(r"([a-z0-9]{6})\.([a-z0-9]{16})")
_GROUP = re.compile(r"system:bootstrappers:[a-z0-9:-]{0,255}[a-z0-9]")


class BootstrapTokens:
    """Authenticates bootstrap tokens (ID.SECRET), with which nodes join a cluster.

    The Secret kube-system/bootstrap-token-ID holds the ID, the secret, the expiration and the token's extra groups. The
    bearer authenticates as system:bootstrap:ID. See Kubernetes' documentation of bootstrap tokens.

    Args:
        find: Returns the object with a resource, namespace and name, or None.
        now_s: Returns the time in seconds since the epoch.
    """

    def __init__(self, find: Callable[[str, str, str], Awaitable[Object | None]], now_s: Callable[[], float]) -> None:
        self._find = find
        self._now_s = now_s

    async def find_user(self, token: str) -> User | None:
        """Returns the user of a bootstrap token, or None if the token is not a valid bootstrap token."""
        match = _TOKEN.fullmatch(token)
        if match is None:
            return None
        secret = await self._find("secrets", NAMESPACE, NAME_PREFIX + match[1])
        if secret is None or secret.get("type") != SECRET_TYPE or secret["metadata"].get("deletionTimestamp"):
            return None
        data = {key: b64decode(value).decode(errors="replace") for key, value in (secret.get("data") or {}).items()}
        is_valid = hmac.compare_digest(data.get("token-secret", "").encode(), match[2].encode())
        if not is_valid or data.get("token-id") != match[1] or data.get("usage-bootstrap-authentication") != "true":
            return None
        try:
            if data.get("expiration") and parse_time(data["expiration"]) <= self._now_s():
                return None
        except ValueError:
            return None
        extra_groups = [group for group in data.get("auth-extra-groups", "").split(",") if group]
        if not all(map(_GROUP.fullmatch, extra_groups)):
            return None
        return with_authenticated(User(USER_PREFIX + match[1], groups=(GROUP, *extra_groups)))


# Static tokens ---------------------------------------------------------------------------------------------------------


class TokenFileError(ValueError):
    """The file cannot be used. The message contains no token."""


def load_token_file(path: str) -> dict[str, User]:
    """Loads users by token from a file with lines `token,user,uid,"group1,group2"`. Raises TokenFileError."""
    try:
        content = read_text_file(path)
    except (OSError, UnicodeDecodeError) as error:
        raise TokenFileError(f"token file {path}: {getattr(error, 'strerror', None) or 'not UTF-8'}") from error
    return parse_tokens(content, path)


_CSV_FIELD = r'(?:"(?:[^"]|"")*"|[^",]*)'
_CSV_LINE = re.compile(f"{_CSV_FIELD}(?:,{_CSV_FIELD})*")
"""A line that Go's encoding/csv accepts. Python's reader also accepts quotes within fields."""


def parse_tokens(content: str, path: str = "") -> dict[str, User]:
    """Parses a token file. As in upstream's tokenfile.NewCSV, spaces are part of the fields. Raises TokenFileError."""
    users: dict[str, User] = {}
    for number, line in enumerate(content.splitlines(), 1):
        if not line:
            continue
        if not _CSV_LINE.fullmatch(line):
            raise TokenFileError(f"token file '{path}': line {number} has a misplaced quote, for example after a space")
        (record,) = csv.reader([line])
        if len(record) < 3:
            raise TokenFileError(
                f"token file '{path}' must have at least 3 columns (token, user name, user uid), found {len(record)} "
                f"in line {number}"
            )
        token, name, uid = record[:3]
        if not token:
            continue
        groups = tuple(group for group in record[3].split(",") if group) if len(record) > 3 else ()
        users[token] = User(name, uid, groups)
    return users


# Client certificates ---------------------------------------------------------------------------------------------------

UID_OID = "1.3.6.1.4.1.57683.2"
"""The Kubernetes OID for the user's UID (KEP-4633)."""
CREDENTIAL_ID = "authentication.kubernetes.io/credential-id"


def find_certificate_user(der: bytes) -> User | None:
    """Returns the user of a verified certificate: the Common Name is the username, and each Organization a group.

    Returns None if there is no Common Name, or several UIDs. Raises ValueError if `der` is not a certificate.
    """
    from cryptography import x509  # noqa: PLC0415 - cryptography is slow to load
    from cryptography.x509.oid import NameOID  # noqa: PLC0415 - cryptography is slow to load

    subject = x509.load_der_x509_certificate(der).subject

    def values(oid: Any) -> list[str]:
        return [str(attribute.value) for attribute in subject.get_attributes_for_oid(oid)]

    names = values(NameOID.COMMON_NAME)
    uids = values(x509.ObjectIdentifier(UID_OID))
    if not names or not names[-1] or len(uids) > 1:
        return None
    groups = tuple(values(NameOID.ORGANIZATION_NAME))
    extra = {CREDENTIAL_ID: (f"X509SHA256={hashlib.sha256(der).hexdigest()}",)}
    return User(names[-1], uids[0] if uids else "", groups, extra)
