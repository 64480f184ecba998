"""`kube.env()`, and its lifetime: it begins with the call, and ends with its `with` block or, without one, with its cluster.

It must not wait for the `with` statement. If a test forgot that statement, kubectl would write to the user's own cluster,
and a failure at the end of the test would come too late.

The blocks of all clusters change the same process, so they are undone in the reverse order of their starts. Blocks in two
threads or tasks can overlap without being nested. If the older block were undone at its own end, it would restore the
user's KUBECONFIG while the newer block still runs. So it is undone when the newer block has ended too.

The defaults of the pytest fixtures lie below all blocks. `_settle` applies them, whenever no block is in effect.
"""

from __future__ import annotations

import json
import os
import tempfile
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from apiserver.cluster.kubeconfig import build_client_variables, build_kubeconfig
from apiserver.testing.backend import Backend, check_user
from apiserver.testing.client_env.client_defaults import (
    list_default_kubeconfigs,
    list_default_servers,
    redirecting_defaults,
)
from apiserver.testing.client_env.connection_guard import isolating, keep_isolation
from apiserver.testing.client_env.in_cluster_logins import redirecting_logins
from apiserver.testing.client_env.own_clusters import build_isolation
from apiserver.testing.client_env.service_accounts import AccountUse, build_account_kubeconfig
from kvcluster.support.concurrency.unstarted_calls import UnstartedCalls
from kvcluster.support.files.private_dir import PrivateDir
from kvcluster.support.files.user_files import read_file
from kvcluster.support.kubeconfig import list_servers
from kvcluster.support.sockets.proxies import bypassing_proxy

CACHE_DIR = "kubectl-cache"
NO_SERVER = "http://127.0.0.1:0/the-fixture-kube-must-be-set-up-first"
"""Nothing can listen on port 0. Clients show the path in their errors."""


class Account(NamedTuple):
    """The ServiceAccount of one block: its kubeconfig, and the check that a client uses it, if there is one."""

    kubeconfig_path: Path
    use: AccountUse | None


class ClientEnvironment:
    """The credentials that the clients of one cluster get: the administrator's, or those of the selected ServiceAccount.

    Attributes:
        account_kubeconfig_path: The kubeconfig of the ServiceAccount that `env` has selected, while its block runs.
            Otherwise it is None, and clients act as the administrator.
        was_used: Whether `env` has pointed the clients of this process at the cluster, since `forget_earlier_use`.
    """

    def __init__(self, backend: Backend) -> None:
        self.account_kubeconfig_path: Path | None = None
        self.was_used = False
        self._open_blocks = 0
        self._backend = backend
        self._account_dir: PrivateDir | None = None

    @property
    def kubeconfig_path(self) -> Path:
        """The kubeconfig of the selected ServiceAccount, or else that of the administrator."""
        return self.account_kubeconfig_path or self._backend.endpoint.kubeconfig_path

    async def build_kubeconfig(self, user: str, groups: Sequence[str]) -> dict[str, Any]:
        """Builds the kubeconfig of a user; "" means the selected ServiceAccount, or else the administrator."""
        check_user(user, groups)
        if user:
            return await self._backend.endpoint.kubeconfig_over_tls(user, groups)
        if self.account_kubeconfig_path is not None:
            kubeconfig = dict(json.loads(read_file(self.account_kubeconfig_path)))
            # The caller may move this copy to another host, or give it another token, which the file would override.
            kubeconfig["users"][0]["user"].pop("tokenFile", None)
            return kubeconfig
        return self._backend.endpoint.kubeconfig()

    async def open_account(self, service_account: str, optional: bool) -> Account:
        """Writes a kubeconfig with a new token of a ServiceAccount. `KubeCluster.env` describes the arguments and errors.

        The file exists until `close`, because a process that was started in the block may read it afterward.
        """
        backend = self._backend
        kubeconfig = await build_account_kubeconfig(
            backend.objects.client,
            await backend.endpoint.kubeconfig_over_tls(),
            service_account,
            backend.accounts.token_s,
        )
        if self._account_dir is None:
            self._account_dir = PrivateDir()
        file = Path(tempfile.mkdtemp(dir=self._account_dir.name), "kubeconfig")
        backend.accounts.write_kubeconfig(file, kubeconfig)
        return Account(file, None if optional else backend.accounts.expect_use(service_account))

    def forget_earlier_use(self) -> None:
        """Forgets the blocks that have ended, because a reset or a restore begins a new request log."""
        self.was_used = self._open_blocks > 0

    def _count_end_of_block(self) -> None:
        self._open_blocks -= 1

    def redirect(self, account: Account | None, undo: ExitStack, earlier: Mapping[str, str] | None) -> Path:
        """Points the clients of this process at the cluster, and returns their kubeconfig. `undo` gets the reverse changes.

        `earlier` is None, unless this is the default of a fixture. It then has the environment variables to restore.
        """
        endpoint = self._backend.endpoint
        if earlier is None:  # a default block is no sign that the test has a client, and its fixture bypasses the proxy
            self.was_used = True
            self._open_blocks += 1
            undo.callback(self._count_end_of_block)
            undo.enter_context(bypassing_proxy(endpoint.direct_urls))  # the defaults below copy `no_proxy`
        if account is not None:
            # The blocks can be nested, so the end of this block selects the account of the outer one again.
            undo.callback(self._select, self.account_kubeconfig_path)
            self._select(account.kubeconfig_path)
        # Many suites never connect over HTTP, so a default block loads the HTTP server only when a client is about to connect.
        admin_file = endpoint.kubeconfig_path if earlier is None else endpoint.prepare_kubeconfig()
        file = self.account_kubeconfig_path or admin_file
        # Parsing the file would take a fifth of the time of a short test.
        document = endpoint.find_unchanged_kubeconfig() if self.account_kubeconfig_path is None else None

        under_test = (
            [document["clusters"][0]["cluster"]["server"]]
            if document
            else [endpoint.url, *list_servers(file), *list_servers(file, "proxy-url")]
        )
        variables = build_client_variables(file, admin_file.with_name(CACHE_DIR))
        _redirect_clients(file, document, under_test, variables, undo, before_connection=lambda: endpoint.url)
        undo.enter_context(_overriding(variables, earlier))
        return file

    def _select(self, account_kubeconfig_path: Path | None) -> None:
        self.account_kubeconfig_path = account_kubeconfig_path

    def list_unentered_blocks(self) -> list[EnvBlock]:
        """Returns the blocks of this cluster that no `with` statement will end."""
        with _lock:
            blocks = [redirection.block for redirection in _redirections]
        return [block for block in blocks if block.environment is self and not block.is_entered]

    def close(self) -> None:
        """Ends those blocks, and removes the kubeconfigs of ServiceAccounts. It is idempotent, and works in any thread."""
        try:
            end_env_blocks(self.list_unentered_blocks())
        finally:
            if self._account_dir is not None:
                self._account_dir.cleanup()


def _redirect_clients(
    file: Path,
    document: dict[str, Any] | None,
    under_test: Iterable[str],
    variables: Mapping[str, str | None],
    undo: ExitStack,
    before_connection: Callable[[], object] | None = None,
    also_forbidden: Iterable[str] = (),
) -> None:
    """Redirects the defaults of libraries, and blocks older clients. Both may name the user's own cluster."""
    kubeconfigs, servers = list_default_kubeconfigs(), [*list_default_servers(), *also_forbidden]
    undo.enter_context(isolating(build_isolation(kubeconfigs, servers, under_test, variables, before_connection)))
    undo.enter_context(redirecting_logins(file))  # first, because kopf imports libraries that have defaults
    undo.enter_context(redirecting_defaults(file, document))


@contextmanager
def _overriding(variables: Mapping[str, str | None], earlier: Mapping[str, str] | None) -> Iterator[None]:
    """Sets environment variables inside the block, and restores them afterward. The value None unsets a variable.

    A default block overlaps with fixtures: `monkeypatch` may set a variable before the block begins, and restore it before the
    block ends. So such a block restores the values of `earlier`, and only for the variables that still have its own value.
    """
    before = {name: (os.environ if earlier is None else earlier).get(name) for name in variables}
    for name, value in variables.items():
        _set_variable(name, value)
    try:
        yield
    finally:
        for name, value in variables.items():
            if earlier is None or os.environ.get(name) == value:
                _set_variable(name, before[name])


def _set_variable(name: str, value: str | None) -> None:
    if value is None:
        os.environ.pop(name, None)
    else:
        os.environ[name] = value


@dataclass
class _Redirection:
    """The changes that a block has made to the process."""

    block: EnvBlock
    undo: ExitStack
    has_ended: bool = False


_lock = threading.RLock()
_redirections: list[_Redirection] = []
"""The redirections that have not been undone, oldest first. The last one is in effect, and has not ended."""
Default = Callable[[ExitStack], object]
"""Redirects the clients of this process on behalf of a fixture. The argument gets the reverse changes."""
_defaults: list[Default] = []
"""The defaults that fixtures have asked for, oldest first."""
_applied: list[tuple[Default, ExitStack]] = []
_pauses: list[bool] = []
"""For the running test and fixtures, outermost first: whether they use the user's clusters. The last one decides."""


class EnvBlock:
    """The result of `kube.env()`. It is in effect as soon as it is created.

    Args:
        environment: The credentials of the cluster.
        account: The ServiceAccount to select. With None, clients keep the present one, or the administrator.
    """

    def __init__(self, environment: ClientEnvironment, account: Account | None = None) -> None:
        self.environment = environment
        self.use = None if account is None else account.use
        self.is_entered = False
        self._account = account
        self._begin()

    def _begin(self) -> None:
        with _lock, ExitStack() as undo:
            self._kubeconfig = self.environment.redirect(self._account, undo, None)
            _redirections.append(_Redirection(self, undo.pop_all()))

    def __enter__(self) -> Path:
        with _lock:
            # In `a, b = one.env(), other.env()` and then `with a:`, the block must lead to the first cluster.
            if not _redirections or _redirections[-1].block is not self:
                self._begin()
            self.is_entered = True
            return self._kubeconfig

    def __exit__(self, error_type: object, *_: object) -> None:
        end_env_blocks([self])
        # After an exception, the check is left for the end of the test, in case the test expects that exception.
        if error_type is None and self.use is not None:
            self.use.check()

    async def __aenter__(self) -> Path:
        return self.__enter__()

    async def __aexit__(self, error_type: object, *_: object) -> None:
        self.__exit__(error_type)


class AsyncAccountBlock:
    """The result of `kube.aio.env(service_account=…)`. The token needs requests, so only `async with` can select the account.

    Until then, a block without an account is in effect. If the test forgets the statement, its clients reach the cluster
    under test and not the user's own one, and the test fails at its end.

    Args:
        environment: The credentials of the cluster.
        open_account: Requests the token, without blocking the caller's loop.
        unstarted_calls: The calls that fail the test unless they are entered.
    """

    def __init__(
        self,
        environment: ClientEnvironment,
        open_account: Callable[[], Awaitable[Account]],
        unstarted_calls: UnstartedCalls,
    ) -> None:
        self._block = EnvBlock(environment)
        self._open_account = open_account
        self._unstarted_calls = unstarted_calls
        message = "env(service_account=…) was never entered, so no client got its token; use it in `async with`"
        unstarted_calls.add(self, message)

    async def __aenter__(self) -> Path:
        self._unstarted_calls.mark_started(self)
        earlier_block = self._block
        try:
            account = await self._open_account()
        finally:
            end_env_blocks([earlier_block])
        self._block = EnvBlock(earlier_block.environment, account)
        return await self._block.__aenter__()

    async def __aexit__(self, error_type: object, *_: object) -> None:
        await self._block.__aexit__(error_type)


@contextmanager
def _listing(entries: list[Any], entry: object) -> Iterator[None]:
    with _lock:
        entries.append(entry)
    try:
        _settle()
        yield
    finally:
        with _lock:
            del entries[max(index for index, each in enumerate(entries) if each is entry)]
        _settle()


def using_default(default: Default) -> AbstractContextManager[None]:
    """Applies a default inside the block, except during a pause. A block of `env` wins while it lasts, and protects too."""
    return _listing(_defaults, default)


def pausing_defaults(is_paused: bool) -> AbstractContextManager[None]:
    """Undoes all defaults inside the block. With False, it interrupts such a pause."""
    return _listing(_pauses, is_paused)


def redirect_to_nowhere(under_test: Iterable[str], earlier: Mapping[str, str], undo: ExitStack) -> None:
    """Gives clients a kubeconfig without a reachable server.

    `under_test` has the URLs of the user's clusters that are not blocked, and `earlier` the environment variables to restore.
    """
    directory, document = PrivateDir(), build_kubeconfig(NO_SERVER)
    undo.callback(directory.cleanup)
    file = directory.create_file("kubeconfig", json.dumps(document).encode())
    variables = build_client_variables(file, file.with_name(CACHE_DIR))
    _redirect_clients(file, document, under_test, variables, undo, also_forbidden=[NO_SERVER])
    undo.enter_context(_overriding(variables, earlier))


def _settle() -> None:
    """Undoes the blocks that have ended, and if none is left, applies exactly the defaults that are wanted now."""
    with _lock, ExitStack() as meanwhile:
        wanted = [] if _pauses and _pauses[-1] else _defaults
        if wanted and not (_applied and _applied[0][0] is wanted[0]):
            keep_isolation(meanwhile)  # other threads go on while one redirection takes the place of another
        while _redirections and _redirections[-1].has_ended:
            _redirections.pop().undo.close()
        if _redirections:
            return
        while [default for default, _ in _applied] != wanted[: len(_applied)]:
            _applied.pop()[1].close()
        for default in wanted[len(_applied) :]:
            with ExitStack() as undo:
                default(undo)
                _applied.append((default, undo.pop_all()))


def end_env_blocks(blocks: Iterable[EnvBlock]) -> None:
    """Ends blocks, and undoes all changes that no newer block depends on."""
    ending = set(blocks)
    for block in ending:
        if block.use is not None:
            block.use.is_over = True
    with _lock:
        for redirection in _redirections:
            if redirection.block in ending:
                redirection.has_ended = True
        _settle()
