"""Auth tokens for --auth-token: simple and JWT.

    simple   16 letters, a dot, a number. The letters are replicated, and expire on a member that has not seen them for
             --auth-token-ttl. The number is the log index that a member must have applied to know the token.
    jwt      signed claims: username, revision, exp. Nothing is replicated; every member has the public key.

`find` returns an AuthInfo, or None for an invalid token.

Upstream: server/auth/simple_token.go and jwt.go.
"""

# ruff: noqa: PLC0415 - members without authentication start faster without secrets, PyJWT and cryptography

from __future__ import annotations

from typing import Any, Final, Protocol

from kvcluster.auth import AuthInfo, AuthStore
from kvcluster.errors import ConfigError
from kvcluster.member import Member
from kvcluster.support.caches import make_room
from kvcluster.support.configuration.settings import parse_duration
from kvcluster.support.files.user_files import read_file
from kvcluster.support.timing.clock import Clock

DEFAULT_TTL_S: Final = 300
"""etcd's --auth-token-ttl. A client with an expired token must authenticate again."""
LETTERS: Final = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
PREFIX_LENGTH: Final = 16
"""etcd's defaultSimpleTokenLength."""
MAX_INDEX_DIGITS: Final = 20
"""The digits of the highest 64-bit index. A longer number is no index of ours, and is not parsed."""

ALGORITHMS: Final = (
    "RS256",
    "RS384",
    "RS512",
    "PS256",
    "PS384",
    "PS512",
    "ES256",
    "ES384",
    "ES512",
    "HS256",
    "HS384",
    "HS512",
    "EdDSA",
)
MAX_CACHED: Final = 10_000
"""Limit on verified JWTs: one for each of 10,000 clients.

Beyond it, some are dropped, and their signatures are checked again.
"""


class Tokens(Protocol):
    def find(self, token: str) -> AuthInfo | None: ...

    def peek_user(self, token: str) -> str:
        """Returns the user of a valid token, or "". Unlike `find`, it does not count as a use of the token."""

    def must_wait_for(self, token: str) -> bool:
        """Returns whether the token may be valid but not yet known to this member."""

    def tick(self) -> None: ...


class SimpleTokens:
    """etcd's simple tokens. A token expires on a member that has not seen it for `ttl_s` seconds.

    The time is that of the member's leases, which a test can advance.
    """

    def __init__(self, member: Member, ttl_s: int = DEFAULT_TTL_S) -> None:
        self._member = member
        self._auth: AuthStore = member.auth
        self._ttl_ticks = max(ttl_s * 1000 // member.config.tick_ms, 1)
        self._used: dict[str, int] = {}
        self._check_ticks = 1000 // member.config.tick_ms
        self._checked_tick = self._previous_tick = member.lessor.now_ticks

    def new_prefix(self) -> str:
        import secrets

        return "".join(secrets.choice(LETTERS) for _ in range(PREFIX_LENGTH))

    def build_token(self, prefix: str) -> str:
        """Returns the whole token. Call it once the prefix has been applied here."""
        return f"{prefix}.{self._member.applied_index}"

    def find(self, token: str) -> AuthInfo | None:
        prefix = token.partition(".")[0]
        user = self._auth.tokens.get(prefix)
        if user is None:
            return None
        self._used[prefix] = self._member.lessor.now_ticks
        return AuthInfo(user, self._auth.revision)

    def peek_user(self, token: str) -> str:
        return self._auth.tokens.get(token.partition(".")[0], "")

    def must_wait_for(self, token: str) -> bool:
        prefix, _, number = token.partition(".")
        if prefix in self._auth.tokens or not number.isdecimal() or len(number) > MAX_INDEX_DIGITS:
            return False
        return int(number) > self._member.applied_index

    def tick(self) -> None:
        """Expires unused tokens, with a check every second, as in etcd."""
        now = self._member.lessor.now_ticks
        previous, self._previous_tick = self._previous_tick, now
        if now - self._checked_tick < self._check_ticks:
            return
        self._checked_tick = now
        # If the clock has jumped, a new token was issued before the jump.
        self._used = {prefix: self._used.get(prefix, previous) for prefix in self._auth.tokens}
        for prefix, used in list(self._used.items()):
            if now - used > self._ttl_ticks:
                del self._used[prefix]
                del self._auth.tokens[prefix]


class JwtTokens:
    """JWT tokens; create them with `build_tokens`. A token is verified once and then cached until it expires."""

    def __init__(
        self, auth: AuthStore, algorithm: str, private_key: bytes, public_key: bytes, ttl_s: float, clock: Clock
    ) -> None:
        """Stores the keys. With an empty `private_key`, this member can only verify tokens."""
        self._auth = auth
        self._algorithm = algorithm
        self._private_key = private_key
        self._public_key = public_key
        self._ttl_s = ttl_s
        self._clock = clock
        self._cache: dict[str, tuple[AuthInfo, float]] = {}

    def sign(self, user: str, revision: int) -> str | None:
        """Returns a signed token, or None if this member has no private key."""
        import jwt

        if not self._private_key:
            return None
        claims = {"username": user, "revision": revision, "exp": int(self._clock.now_s() + self._ttl_s)}
        return jwt.encode(claims, jwt.Key.load(self._private_key, self._algorithm), algorithm=self._algorithm)

    def find(self, token: str) -> AuthInfo | None:
        cached = self._cache.get(token)
        if cached is None:
            cached = self._verify(token)
            if cached is None:
                return None
            make_room(self._cache, MAX_CACHED)
            self._cache[token] = cached
        identity, expires_s = cached
        if self._clock.now_s() >= expires_s:
            self._cache.pop(token, None)
            return None
        return identity if self._auth.is_current(identity) else None

    def peek_user(self, token: str) -> str:
        auth_info = self.find(token)
        return "" if auth_info is None else auth_info.user

    def _verify(self, token: str) -> tuple[AuthInfo, float] | None:
        import jwt

        try:
            key = jwt.Key.load(self._public_key, self._algorithm)
            # PyJWT would compare `exp` with the system time. `find` compares it with our clock.
            claims: dict[str, Any] = jwt.decode(
                token, key, algorithms=[self._algorithm], options={"require": ["exp"], "verify_exp": False}
            )
            return AuthInfo(str(claims["username"]), int(claims["revision"])), int(claims["exp"])
        except jwt.PyJWTError, KeyError, OverflowError, TypeError, ValueError:
            return None

    def must_wait_for(self, token: str) -> bool:
        return False

    def tick(self) -> None: ...


def parse_jwt_options(flag_value: str) -> dict[str, str]:
    """Parses the options of "jwt,sign-method=RS256,pub-key=…,priv-key=…,ttl=10m". Raises ConfigError."""
    kind, *pairs = flag_value.split(",")
    options: dict[str, str] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals or name not in ("pub-key", "priv-key", "sign-method", "ttl") or name in options:
            raise ConfigError(
                f'--auth-token: invalid option "{pair}"; expected pub-key=FILE, priv-key=FILE, sign-method=… or ttl=…, once each'
            )
        options[name] = value
    if options.get("sign-method") not in ALGORITHMS:
        raise ConfigError(f"--auth-token: sign-method must be one of {', '.join(ALGORITHMS)}")
    if "pub-key" not in options and "priv-key" not in options:
        raise ConfigError("--auth-token: jwt needs pub-key or priv-key")
    return options


def build_tokens(member: Member, auth_token: str, ttl_s: int, clock: Clock) -> SimpleTokens | JwtTokens:
    """Builds the token provider from --auth-token ("simple" or "jwt,…") and --auth-token-ttl.

    Raises ConfigError, whose message never contains a key.
    """
    if auth_token in ("", "simple"):
        return SimpleTokens(member, ttl_s)
    if auth_token.partition(",")[0] != "jwt":
        raise ConfigError(f'--auth-token: expected simple or jwt,…, not "{auth_token.partition(",")[0]}"')
    options = parse_jwt_options(auth_token)
    algorithm = options["sign-method"]
    private_key, public_key = _read_key(options.get("priv-key")), _read_key(options.get("pub-key"))
    if not public_key:
        public_key = private_key if algorithm.startswith("HS") else _derive_public_key(private_key)
    elif b"BEGIN CERTIFICATE" in public_key:
        public_key = _key_in_certificate(public_key)
    if algorithm.startswith("HS"):
        private_key = private_key or public_key
    lifetime_s = parse_duration("auth-token", options["ttl"]) if "ttl" in options else float(DEFAULT_TTL_S)
    tokens = JwtTokens(member.auth, algorithm, private_key, public_key, lifetime_s, clock)
    _check_key_pair(tokens)
    return tokens


def _read_key(path: str | None) -> bytes:
    if path is None:
        return b""
    try:
        key = read_file(path)
    except OSError as error:
        raise ConfigError(f"--auth-token: cannot read {path}: {error.strerror}") from error
    if not key.strip():  # anyone could sign tokens with an empty secret
        raise ConfigError(f"--auth-token: {path} is empty")
    return key


def _derive_public_key(private_key: bytes) -> bytes:
    from cryptography.hazmat.primitives import serialization

    try:
        key = serialization.load_pem_private_key(private_key, password=None)
    except (ValueError, TypeError) as error:
        raise ConfigError(f"--auth-token: priv-key is not a private key in PEM format: {error}") from error
    return _encode(key.public_key())


def _key_in_certificate(certificate: bytes) -> bytes:
    from cryptography import x509

    try:
        return _encode(x509.load_pem_x509_certificate(certificate).public_key())
    except ValueError as error:
        raise ConfigError(f"--auth-token: pub-key is not a valid certificate: {error}") from error


def _encode(public_key: Any) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    encoded: bytes = public_key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    return encoded


def _check_key_pair(tokens: JwtTokens) -> None:
    """Signs and verifies a token, so that keys that do not match are reported at startup. Raises ConfigError."""
    try:
        signed = tokens.sign("", 1)
        is_matching = signed is None or tokens._verify(signed) is not None
    except Exception as error:  # the crypto library may raise any exception
        raise ConfigError(f"--auth-token: the keys cannot be used: {type(error).__name__}: {error}") from error
    if not is_matching:
        raise ConfigError("--auth-token: pub-key and priv-key do not match")
