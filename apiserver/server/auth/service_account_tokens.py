"""Issues and verifies service account tokens: JWTs that are usually bound to an object, such as a pod.

    issue     claims ── sign ──▶ token
    verify    token ── signature, issuer, time, audience ──▶ claims ── do the account and the bound object exist? ──▶ User

The signature is verified once for each token. Time, audience and objects are checked every time, so that a token becomes invalid
when it expires or its pod is deleted. Tokens from Secrets (used before Kubernetes 1.24) are accepted too,
unless a label marks them as invalid; another label records the day of their last use.
The claims and messages follow Kubernetes 1.36.

Upstream: pkg/serviceaccount.
"""

from __future__ import annotations

import base64
import hmac
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, NamedTuple

from apiserver.objects.meta import Object, format_time, parse_time
from apiserver.server.auth.credentials import CREDENTIAL_ID
from apiserver.server.auth.signing_keys import SigningKeys
from apiserver.server.auth.user import SERVICE_ACCOUNT_PREFIX, User, service_account_user
from kvcluster.support.caches import make_room

Claims = dict[str, Any]

Lookup = Callable[[str, str, str], Awaitable[Object | None]]
"""A function from (plural, namespace, name) to the current object of the core group, or None."""
LabelSecret = Callable[[Object, dict[str, str]], Awaitable[None]]
"""A function that adds labels to a stored Secret. It never raises."""

LEGACY_ISSUER = "kubernetes/serviceaccount"
LEGACY_PREFIX = "kubernetes.io/serviceaccount/"
LAST_USED = "kubernetes.io/legacy-token-last-used"
INVALID_SINCE = "kubernetes.io/legacy-token-invalid-since"
GENERATED_TOKEN_WARNING = (
    "Use tokens from the TokenRequest API or manually created secret-based tokens instead of auto-generated "
    "secret-based tokens."
)
DAY_S = 24 * 3600
DELETION_LEEWAY_S = 60.0
"""How long a token remains valid after the deletionTimestamp of its object. Upstream uses go-jose's DefaultLeeway."""
INVALIDATED = "service account token has been invalidated"

MAX_TOKEN_BYTES = 16 * 1024
"""A longer token is not parsed. Ours are far shorter, and the limit bounds the keys of the cache."""
MAX_CACHED = 4096
"""The tokens whose signature is known to be valid: one for each of some thousand pods.

Beyond it, some are dropped, and their signatures are checked again.
"""

MIN_SECONDS, MAX_SECONDS = 600, 1 << 32
"""The lifetimes that upstream's ValidateTokenRequest accepts."""
DEFAULT_SECONDS = 3600
WARN_ONLY_SECONDS = 3607
"""The lifetime that kubelets request. Such a token is valid for a year, and causes a warning after this time."""
EXTENDED_SECONDS = 365 * DAY_S

# The library only verifies the signature. `verify` checks time and audience each time.
SIGNATURE_ONLY: Any = {f"verify_{claim}": False for claim in ("exp", "nbf", "iat", "aud", "iss", "sub", "jti")}


class InvalidTokenError(Exception):
    """A token of a known issuer is invalid. The message never contains the token."""


class VerifiedToken(NamedTuple):
    user: User
    audiences: tuple[str, ...]
    warning: str = ""


class ServiceAccountTokens:
    """Issues and verifies tokens.

    Args:
        keys: The keys that sign and verify tokens.
        issuers: The accepted issuers. New tokens have the first one.
        audiences: The API server's audiences.
        lookup: Finds service accounts, and the pods, Secrets and nodes that tokens are bound to.
        label_secret: Records the last use of a token in its Secret.
        now_s: Returns the current time in seconds since the epoch.
        max_seconds: The maximum lifetime of new tokens, or 0 for no limit.
        extends_expiration: Whether the tokens of pods are valid for a year; see WARN_ONLY_SECONDS.

    Attributes:
        find_first: Only a fake cluster sets it, for the tokens that it renews. Given a token whose times do not count, it
            returns the token to verify in its place. For all others it returns None.
    """

    def __init__(
        self,
        keys: SigningKeys,
        issuers: Sequence[str],
        audiences: Sequence[str],
        lookup: Lookup,
        label_secret: LabelSecret,
        now_s: Callable[[], float],
        *,
        max_seconds: int = 0,
        extends_expiration: bool = True,
    ) -> None:
        self.find_first: Callable[[str], str | None] = lambda token: None
        self.keys = keys
        self.issuer = issuers[0]
        self.audiences = tuple(audiences)
        self.max_seconds = max_seconds
        self._issuers = frozenset(issuers)
        self._lookup = lookup
        self._label_secret = label_secret
        self._now_s = now_s
        self._extends_expiration = extends_expiration
        self._signed: dict[str, Claims] = {}  # the claims of tokens with a valid signature

    # ---- issue ----

    def issue(
        self,
        account: Object,
        audiences: Sequence[str],
        seconds: int,
        bound: tuple[str, Object] | None,
        node: Object | None,
        token_id: str,
    ) -> tuple[str, float]:
        """Issues a token. Returns it with the expiration time that is reported to the requester.

        `bound` is a pair of "pod", "secret" or "node" and the object that the token is bound to.
        """
        if self.max_seconds:
            seconds = min(seconds, self.max_seconds)
        now = int(self._now_s())
        namespace, name = account["metadata"]["namespace"], account["metadata"]["name"]
        private_claims: Claims = {"namespace": namespace, "serviceaccount": _reference(account)}
        if bound is not None:
            private_claims[bound[0]] = _reference(bound[1])
        if node is not None:
            private_claims["node"] = _reference(node)
        expires = now + seconds
        is_kubelet_token = (
            "pod" in private_claims and seconds == WARN_ONLY_SECONDS and set(audiences) <= set(self.audiences)
        )
        if self._extends_expiration and is_kubelet_token:
            private_claims["warnafter"] = expires
            expires = now + EXTENDED_SECONDS
        claims: Claims = {
            "aud": list(audiences),
            "exp": expires,
            "iat": now,
            "iss": self.issuer,
            "jti": token_id,
            "kubernetes.io": private_claims,
            "nbf": now,
            "sub": _subject(namespace, name),
        }
        return self.keys.sign(claims), float(now + seconds)

    def renew(self, token: str) -> str:
        """Returns a token with the same claims and lifetime, which begins now. Raises InvalidTokenError."""
        claims, now = self._read_claims(token), int(self._now_s())
        return self.keys.sign({**claims, "iat": now, "nbf": now, "exp": now + claims["exp"] - claims["iat"]})

    # ---- verify ----

    def has_known_issuer(self, token: str) -> bool:
        """Returns whether the token claims to be from one of the issuers. Verifies nothing."""
        if token in self._signed:
            return True
        if len(token) > MAX_TOKEN_BYTES or token.count(".") != 2:
            return False
        import jwt  # noqa: PLC0415 - PyJWT is slow to load

        try:
            claims = jwt.decode(token, options={"verify_signature": False})
        except jwt.PyJWTError, RecursionError, ValueError:
            return False
        issuer = claims.get("iss")
        return isinstance(issuer, str) and (issuer == LEGACY_ISSUER or issuer in self._issuers)

    async def verify(self, token: str, audiences: Sequence[str]) -> VerifiedToken:
        """Returns the token's user, and the `audiences` that the token is valid for.

        Call it only if `has_known_issuer` is true. Raises InvalidTokenError.
        """
        first = self.find_first(token)
        claims = self._read_claims(first or token)
        is_legacy = claims["iss"] == LEGACY_ISSUER
        if first is None:
            now = self._now_s()
            if not is_legacy and claims.get("exp", 0) < now:
                raise InvalidTokenError("service account token has expired")
            if claims.get("nbf", 0) > now + 1:
                raise InvalidTokenError("service account token is not valid yet")
        claimed = self.audiences if is_legacy else _audiences_of(claims)
        common = tuple(audience for audience in audiences if audience in claimed)
        if not common:
            raise InvalidTokenError(
                f"token audiences {format_list(claimed)} is invalid for the target audiences {format_list(audiences)}"
            )
        if not is_legacy:
            return VerifiedToken(await self._check_objects(claims), common)
        user, warning = await self._check_legacy(token, claims)
        return VerifiedToken(user, common, warning)

    def _read_claims(self, token: str) -> Claims:
        """Returns the claims of a token with a valid signature. Raises InvalidTokenError."""
        claims = self._signed.get(token)
        if claims is None:
            claims = self._check_signature(token)
            make_room(self._signed, MAX_CACHED)
            self._signed[token] = claims
        return claims

    def _check_signature(self, token: str) -> Claims:
        import jwt  # noqa: PLC0415 - PyJWT is slow to load

        if self.keys.is_empty:
            raise InvalidTokenError("invalid signature")
        try:
            wanted = jwt.get_unverified_header(token).get("kid")
        except jwt.PyJWTError, RecursionError, ValueError:
            raise InvalidTokenError("invalid token header") from None
        keys = [key for key in self.keys.public if not wanted or key.id == wanted] or self.keys.public
        for key in keys:
            try:
                public_key = jwt.Key.load(key.key, key.algorithm)
                claims: Claims = jwt.decode(token, public_key, algorithms=[key.algorithm], options=SIGNATURE_ONLY)
                return claims
            except jwt.PyJWTError, RecursionError, ValueError:
                continue
        raise InvalidTokenError("invalid signature")

    async def _check_objects(self, claims: Claims) -> User:
        private_claims = claims.get("kubernetes.io")
        private_claims = private_claims if isinstance(private_claims, dict) else {}
        namespace, account = str(private_claims.get("namespace", "")), private_claims.get("serviceaccount") or {}
        name, uid = str(account.get("name", "")), str(account.get("uid", ""))
        if not namespace or not name or claims.get("sub") != _subject(namespace, name):
            raise InvalidTokenError("service account token has no valid subject")
        await self._check_account(namespace, name, uid)
        for field, plural in (("secret", "secrets"), ("pod", "pods")):
            if field in private_claims:
                await self._check_bound(field, plural, namespace, private_claims[field])
        extra: dict[str, tuple[str, ...]] = {}
        if claims.get("jti"):
            extra[CREDENTIAL_ID] = (f"JTI={claims['jti']}",)
        if "pod" in private_claims:
            extra.update(_extra("pod", private_claims["pod"]))
        if "node" in private_claims:
            if "pod" not in private_claims:
                await self._check_bound("node", "nodes", "", private_claims["node"])
            extra.update(_extra("node", private_claims["node"]))
        return service_account_user(namespace, name, uid, extra)

    async def _check_account(self, namespace: str, name: str, uid: str) -> Object:
        account = await self._lookup("serviceaccounts", namespace, name)
        if account is None:
            raise InvalidTokenError(f'serviceaccounts "{name}" not found')
        if self._is_deleted(account):
            raise InvalidTokenError(f"service account {namespace}/{name} has been deleted")
        actual_uid = account["metadata"].get("uid", "")
        if actual_uid != uid:
            raise InvalidTokenError(f"service account UID ({actual_uid}) does not match claim ({uid})")
        return account

    async def _check_bound(self, field: str, plural: str, namespace: str, reference: Object) -> None:
        bound = await self._lookup(plural, namespace, str(reference.get("name", "")))
        if bound is None or self._is_deleted(bound):
            raise InvalidTokenError(INVALIDATED)
        actual_uid, claimed = bound["metadata"].get("uid", ""), reference.get("uid", "")
        if actual_uid != claimed:
            raise InvalidTokenError(
                f"{field} UID ({actual_uid}) does not match service account {field} ref claim ({claimed})"
            )

    async def _check_legacy(self, token: str, claims: Claims) -> tuple[User, str]:
        """Checks a token from a Secret, and records its use. Returns the user, and a warning or ""."""
        namespace, name, uid, secret_name = (
            str(claims.get(LEGACY_PREFIX + field, ""))
            for field in ("namespace", "service-account.name", "service-account.uid", "secret.name")
        )
        if not (namespace and name and uid and secret_name) or claims.get("sub") != _subject(namespace, name):
            raise InvalidTokenError("service account token has no valid subject")
        secret = await self._lookup("secrets", namespace, secret_name)
        if secret is None or "deletionTimestamp" in secret["metadata"]:  # these tokens have no leeway
            raise InvalidTokenError("Token has been invalidated")
        if not _contains_token(secret, token):
            raise InvalidTokenError("Token does not match server's copy")
        account = await self._check_account(namespace, name, uid)
        if "deletionTimestamp" in account["metadata"]:
            raise InvalidTokenError(f"ServiceAccount {namespace}/{name} has been deleted")
        labels, now_s = secret["metadata"].get("labels") or {}, self._now_s()
        today, tomorrow = (format_time(time_s).partition("T")[0] for time_s in (now_s, now_s + DAY_S))
        if labels.get(LAST_USED) not in (today, tomorrow):  # the clock of another server may be ahead
            await self._label_secret(secret, {LAST_USED: today})
        if labels.get(INVALID_SINCE):
            raise InvalidTokenError(
                f"the token in secret {namespace}/{secret_name} for service account {namespace}/{name} has been marked "
                "invalid. Use tokens from the TokenRequest API or manually created secret-based tokens, or remove the "
                f"'{INVALID_SINCE}' label from the secret to temporarily allow use of this token"
            )
        is_generated = any(reference.get("name") == secret_name for reference in account.get("secrets") or ())
        return service_account_user(namespace, name, uid), GENERATED_TOKEN_WARNING if is_generated else ""

    def _is_deleted(self, obj: Object) -> bool:
        timestamp = obj["metadata"].get("deletionTimestamp")
        return bool(timestamp) and parse_time(timestamp) + DELETION_LEEWAY_S < self._now_s()


def issue_for_secret(keys: SigningKeys, account: Object, secret_name: str) -> str:
    """Returns the token for a Secret of type kubernetes.io/service-account-token. It does not expire."""
    metadata = account["metadata"]
    claims = {
        "iss": LEGACY_ISSUER,
        f"{LEGACY_PREFIX}namespace": metadata["namespace"],
        f"{LEGACY_PREFIX}secret.name": secret_name,
        f"{LEGACY_PREFIX}service-account.name": metadata["name"],
        f"{LEGACY_PREFIX}service-account.uid": metadata["uid"],
        "sub": _subject(metadata["namespace"], metadata["name"]),
    }
    return keys.sign(claims)


def find_token_id(user: User) -> str:
    """Returns the ID (jti) of the token with which a user has authenticated; "" for other credentials."""
    kind, _, token_id = next(iter(user.extra.get(CREDENTIAL_ID, ())), "").partition("=")
    return token_id if kind == "JTI" else ""


def _subject(namespace: str, name: str) -> str:
    return f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"


def _reference(obj: Object) -> Object:
    metadata = obj["metadata"]
    return {"name": metadata["name"], "uid": metadata.get("uid", "")}


def _extra(field: str, reference: Object) -> dict[str, tuple[str, ...]]:
    prefix = f"authentication.kubernetes.io/{field}"
    claimed = {f"{prefix}-name": reference.get("name"), f"{prefix}-uid": reference.get("uid")}
    return {key: (str(value),) for key, value in claimed.items() if value}


def _audiences_of(claims: Claims) -> list[str]:
    claimed = claims.get("aud") or []
    return [claimed] if isinstance(claimed, str) else [str(audience) for audience in claimed]


def format_list(values: Sequence[str]) -> str:
    """Formats strings like a slice in Go's messages: ["a" "b"]."""
    return "[" + " ".join(f'"{value}"' for value in values) + "]"


def _contains_token(secret: Object, token: str) -> bool:
    held = (secret.get("data") or {}).get("token", "")
    return hmac.compare_digest(held.encode(), base64.b64encode(token.encode()))
