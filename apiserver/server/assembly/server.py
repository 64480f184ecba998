"""ApiServer: wires together the registry, access control, the HTTP server, custom resources and compaction.

start: bind ─▶ bootstrap ─▶ list ─▶ serve            stop: close watches ─▶ close sockets ─▶ stop caches

Upstream: apiserver/pkg/server (GenericAPIServer) and pkg/controlplane.
"""

# ruff: noqa: PLC0415 - aiohttp, cryptography and the audit log are slow to load, and optional at run time

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import cache, lru_cache, partial
from typing import TYPE_CHECKING, Any, NamedTuple

from apiserver.config import ApiServerConfig, features_of
from apiserver.errors import service_unavailable
from apiserver.features import FeatureSet, find_features, using_features
from apiserver.features.delays import DELAY_TABLES
from apiserver.objects.kinds.builtin import catalog_of
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.metrics import METRICS
from apiserver.objects.kinds.runtime_config import (
    disable_resources,
    find_unserved_apis,
    find_unserved_stages,
    offer_beta_versions,
    parse_runtime_config,
)
from apiserver.objects.meta import format_time
from apiserver.server.aggregation import ApiAggregator
from apiserver.server.allocation import ServiceAllocator, ServiceRanges
from apiserver.server.assembly.access_control import AccessControl
from apiserver.server.assembly.admission_chain import build_plugins
from apiserver.server.assembly.bootstrap import bootstrap
from apiserver.server.assembly.default_roles import has_default_roles, store_default_roles
from apiserver.server.assembly.identity import Credentials
from apiserver.server.assembly.in_process import InProcessTransport
from apiserver.server.assembly.initial_objects import InitialObject, initial_objects, initial_roles, subtract
from apiserver.server.assembly.lease_renewals import renew_leases
from apiserver.server.assembly.listener import SHUTDOWN_S, Listener
from apiserver.server.assembly.repair import RepairLoop
from apiserver.server.auth import (
    EXTENDED_SECONDS,
    LOOPBACK_USER,
    Authorizer,
    PublicKey,
    ServiceAccountTokens,
    User,
    issue_for_secret,
)
from apiserver.server.configuration import (
    API_SERVICES,
    ConfigurationWatches,
    CrdController,
    EmptyResources,
    StoredWebhooks,
    build_policy_plugins,
    local_api_services,
    sync_api_services,
)
from apiserver.server.configuration.stored_index import Lag
from apiserver.server.http import (
    ColdCaches,
    Extension,
    Handlers,
    InFlightLimiter,
    Interceptor,
    Pipeline,
    Request,
    Response,
    Serve,
    StoreHealth,
)
from apiserver.server.http.requests import WRITE_TIMEOUT_S
from apiserver.server.registry import Allocator, Registry, enforce_limit_periodically
from apiserver.server.storage import compact_periodically
from apiserver.server.subresources import Kubelets, kubelet_socket_path
from apiserver.server.upstreams import Egress, ServiceAddresses
from kvcluster.client import Client, TlsConfig
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.errors import STORE_ERRORS, ConfigError, is_timeout
from kvcluster.support.timing.timers import LoopClock, TimerClock
from kvcluster.virtual_time.virtual_clock import as_virtual

if TYPE_CHECKING:
    from apiserver.server.audit import Auditor, AuditPolicy
    from apiserver.server.http.transport.connections import HttpServer

log = logging.getLogger(__name__)

STORE_CONNECT_ATTEMPTS = 3
"""How often a starting server tries a silent store. Each attempt takes 7 s, and kube-apiserver waits for 20 s."""

STORE_CHECK_S = 2.0
"""The default of kube-apiserver's --etcd-healthcheck-timeout. A slower store fails the health checks."""
STORE_CHECK_INTERVAL_S = STORE_CHECK_S / 2
"""How long a passed check of the store is valid, as in kube-apiserver. Anybody may ask for the health, without credentials."""
MAX_CATALOGS = 16
"""The catalogs that the servers of a process share, with their documents: four settings for each Kubernetes version.

Beyond it, the least recently used one is built again.
"""
CONTROL_PATH = "/kvcluster/"
UNSERVED_APIS_VARIABLE = "KVCLUSTER_ALLOW_UNSERVED_APIS"
"""If this variable is "1", --runtime-config may name APIs that are not served.

It is no flag, because the flags of a third party's test suite are in its source.
"""


class SavedServer(NamedTuple):
    """The state of a server that is not in its store, and that a server on a copy of the store continues with.

    Attributes:
        identities: The position in the seeded sequence of UIDs and generated names.
        uid_series: Which sequence of seeded UIDs that is.
        token_keys: The generated keys that have signed ServiceAccount tokens.
        routes: The URLs that override the addresses of Services, by "NAMESPACE/NAME".
        variant: Selects other UIDs, generated names, cluster IPs, node ports and pod IPs for the same seed.
        enforces_rbac: Whether `enforce_rbac` has stored the default Roles and bindings.
        initial_objects: What the server has written at its start. The next server does not write it again.
    """

    identities: Mapping[str, int]
    uid_series: int
    token_keys: tuple[PublicKey, ...]
    routes: Mapping[str, str]
    variant: int = 0
    enforces_rbac: bool = False
    initial_objects: Sequence[InitialObject] = ()


class ApiServer:
    """An API server. `kv` is a client of the store, which the caller closes.

    By default, the server has a listener of its own. With `listener`, the caller binds it before `start`, lets it serve
    the server's `pipeline` afterward, and closes it.

    Raises ValueError or OSError for invalid settings.
    """

    def __init__(
        self,
        config: ApiServerConfig,
        kv: Client,
        clock: TimerClock | None = None,
        *,
        kinds: Catalog | None = None,
        listener: Listener | None = None,
    ) -> None:
        kinds = _add_metrics_api(kinds or build_catalog(config), config)
        clock = clock or LoopClock()
        self._config = config
        self._kv = kv
        self._store_passed_s: dict[bool, float] = {}  # when `_check_store` last passed, by its argument
        self._listener = listener or Listener(config)
        self._owns_listener = listener is None
        self.registry = Registry(kinds, kv, clock, features_of(config), seed=config.seed, lifetime_s=config.event_ttl_s)
        """The registry, which reads and writes the server's objects without HTTP."""
        ranges = ServiceRanges(config.service_networks, config.node_ports)
        self._services = ServiceAllocator(self.registry, kv, ranges)
        self._repair = RepairLoop(self.registry, kv, self._services, clock)
        self.service_addresses = ServiceAddresses(self.registry, kubelet_socket_path)
        """The addresses of webhooks and aggregated API servers. Tests can set them."""
        delays = DELAY_TABLES[config.delays]
        rbac_lag = Lag(clock, delays.rbac_change_s) if delays.rbac_change_s else None
        egress = Egress(self.registry.peek_all, config.service_networks)
        self._access = AccessControl(
            config.access,
            config.host,
            self.registry,
            self._listener.admin_token,
            rbac_lag,
            egress=egress,
            enforce_rbac=self.enforce_rbac if config.defaults_to_rbac else None,
        )
        self._switching = asyncio.Lock()
        self._watches = ConfigurationWatches(self.registry, clock)
        decide = self._access.decide
        self.webhooks = StoredWebhooks(self.registry, self._watches, self.service_addresses, egress, decide)
        self.registry.call_webhook = self.webhooks.call
        self._policies = build_policy_plugins(self.registry, self._watches, decide, delays.policy_change_s)
        self._empty = EmptyResources(self.registry, self._watches, "limitranges", "resourcequotas")
        self._allocators: dict[str, Allocator] = {
            ServiceAllocator.storage_prefix: self._services,
            RepairLoop.storage_prefix: self._repair,
            **self._watches.write_hooks(),
        }
        self._set_up_admission()
        self._cold_caches = ColdCaches(clock, delays)
        self.custom_resources = CrdController(self.registry, kinds, clock, delays, self._cold_caches.serve)
        self._aggregator: ApiAggregator | None = None
        self.control: Extension | None = None
        """The handler for requests below /kvcluster/, which inspect and control this server's cluster."""
        self.find_components: Callable[[], Awaitable[Mapping[str, str]]] = _find_no_components
        """Returns "running" or "paused" for "scheduler" and "controllers", if they are alive. Set it before `start`."""
        self.has_aggregated_roles = False
        """Whether a new store gets the roles `admin`, `edit` and `view` with their rules. Set it before `start`."""
        self.may_be_healthy = asyncio.Event()
        """The event that health checks wait for. A CLI command clears it while other components are starting."""
        self.may_be_healthy.set()
        self._pipeline: Pipeline | None = None
        self._interceptor: Interceptor | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._initial_objects: Sequence[InitialObject] = ()
        self._tasks = Tasks(on_failure=self.registry.mark_failed)
        self._audit_policy: AuditPolicy | None = None
        self._auditor: Auditor | None = None
        if config.audit.log_path:
            from apiserver.server.audit import load_policy

            with using_features(self.registry.features):
                self._audit_policy = load_policy(config.audit.policy_file)

    def _set_up_admission(self) -> None:
        others = (*self._access.plugins(), *self._policies, *self.webhooks.plugins)
        plugins = build_plugins(self._config, self._access.decide, others)
        self.registry.extend(plugins, self._allocators, self._empty.is_empty)

    @property
    def config(self) -> ApiServerConfig:
        return self._config

    @property
    def url(self) -> str:
        """The server's URL. It is empty before `start`."""
        return self._listener.url

    @property
    def web(self) -> HttpServer | None:
        """The HTTP server; None before the first connection."""
        return self._listener.web

    @property
    def pipeline(self) -> Pipeline:
        """The request pipeline. Raises ServiceUnavailable before `start`."""
        if self._pipeline is None:
            raise service_unavailable("the API server is not started")
        return self._pipeline

    @property
    def interceptor(self) -> Interceptor | None:
        """The interceptor of all requests, over sockets and in-process. It may change while the server runs."""
        return self._interceptor

    @interceptor.setter
    def interceptor(self, interceptor: Interceptor | None) -> None:
        self._interceptor = interceptor
        if self._pipeline is not None:
            self._pipeline.interceptor = interceptor

    async def start(self) -> None:
        """Binds the port, creates the initial objects and starts serving.

        Raises OSError if the port is in use, and StatusError or a store error if the store cannot be used.
        """
        with using_features(self.registry.features):
            await self._start()

    async def _start(self) -> None:
        config, listener = self._config, self._listener
        self._loop = asyncio.get_running_loop()
        try:
            if self._owns_listener:
                listener.bind()
            network, identity = listener.network, listener.identity
            if self._audit_policy is not None:
                from apiserver.server.audit import Auditor, LogFile

                self._auditor = Auditor(self._audit_policy, LogFile(config.audit), self.registry.clock)
            self._aggregator = ApiAggregator(
                self.registry,
                self.service_addresses,
                self._access.proxy_certificate(identity),
                rejects_redirects=config.rejects_aggregated_redirects,
            )
            kubelets = Kubelets(self.registry, config.kubelets, partial(self._access.kubelet_certificate, identity))
            self._pipeline = Pipeline(
                self.registry,
                listener.address,
                self._check_store,
                self._access.auth,
                scheme=listener.scheme,
                handlers=cache(partial(self._build_handlers, kubelets)),
                in_flight=InFlightLimiter(config.max_requests_in_flight, config.max_mutating_in_flight),
                interceptor=self._interceptor,
                auditor=self._auditor,
                extension=self._serve_extensions,
                delegated=self._aggregator.delegated,
                cold_caches=self._cold_caches,
            )
            self._access.trust_clients(identity.client_ca)
            now = format_time(self.registry.clock.now_s())
            objects = [*initial_objects(network, self._access.authentication_data(identity), now, config)]
            # The roles come before the watch of the store begins, which would receive each of them only to drop it.
            is_new = not self._initial_objects
            needs_roles = (
                is_new and self._access.has_default_roles and not await has_default_roles(self.registry, self._kv)
            )
            if needs_roles:
                await store_default_roles(
                    self.registry,
                    self._kv,
                    are_aggregated=self.has_aggregated_roles,
                    for_node_join=self._access.allows_node_join,
                )
            unused = None if await self._services.repair() else self._services
            await self.custom_resources.load()
            local_services = local_api_services(self.registry.catalog)
            api_services = (InitialObject(API_SERVICES, "apiservices", service) for service in local_services)
            access_objects = self._access.initial_objects(network, identity)
            # After `load`, the store may have lost or changed the objects of the earlier server, and that must stay so.
            written_before = self._initial_objects
            self._initial_objects = (*objects, *access_objects, *api_services)
            unwritten = subtract(self._initial_objects, written_before)
            if needs_roles:
                unwritten = [initial for initial in unwritten if initial.plural != "clusterroles"]
            is_new = await bootstrap(self.registry, self._kv, unwritten, unused)
            if written_before:
                obsolete = subtract(written_before, self._initial_objects)
                may_have_obsolete_services = any(initial.plural == "apiservices" for initial in obsolete)
            else:
                may_have_obsolete_services = not is_new
            await self.registry.start()
            await self._access.start()
            if may_have_obsolete_services:
                await sync_api_services(self.registry, self.registry.catalog, is_starting=True)
            await self.custom_resources.start()
            self._watches.add(API_SERVICES, "apiservices", self._aggregator.set_services, needed=b'"service"')
            await self._watches.start()
            if self._owns_listener:
                await listener.serve(self._pipeline)
        except BaseException:
            await self.stop()
            raise
        registry, tasks = self.registry, self._tasks
        if interval_s := config.compaction_interval_s:
            tasks.keep_running(
                partial(compact_periodically, self._kv, interval_s, registry.evict_changes), "compaction"
            )
            if (virtual_clock := as_virtual(registry.clock)) is not None:
                tasks.keep_running(partial(registry.expiry.run, virtual_clock, interval_s), "expiring revisions")
        tasks.keep_trying(partial(enforce_limit_periodically, registry, self._kv, config.max_events), "old events")
        tasks.keep_trying(partial(self._repair.run, objects), "repair")
        # A restart during an outage could miss its end, and leave the caches dropped.
        tasks.start(self._pipeline.dropped_caches.run(self._kv), "following the quorum")

    def _build_handlers(self, kubelets: Kubelets) -> Handlers:
        from apiserver.server.subresources.component_statuses import Probes
        from apiserver.server.subresources.handlers import build_handlers

        probes = Probes(self._check_store, self.find_components)
        return build_handlers(kubelets, self.service_addresses, probes)

    async def _serve_extensions(self, request: Request, serve: Serve) -> Response | None:
        """Serves requests for aggregated API groups, and for the cluster's control endpoints."""
        if self.control is not None and request.path.startswith(CONTROL_PATH):
            return await self.control(request, serve)
        assert self._aggregator is not None
        return await self._aggregator.serve(request, serve)

    def save(self) -> SavedServer:
        """Returns the state for `load` of another server. That server rejects the tokens that are issued from now on."""
        keys = self._access.auth.accounts.keys.rotate()
        identities = self.registry.identities
        routes = dict(self.service_addresses.overrides)
        return SavedServer(
            identities.save(),
            identities.uid_series,
            keys,
            routes,
            identities.variant,
            self._access.is_switched,
            self._initial_objects,
        )

    def load(self, saved: SavedServer) -> None:
        """Continues with the state of another server. Call it before `start`."""
        self.registry.identities.restore(saved.identities)
        self.registry.identities.uid_series = saved.uid_series
        self.registry.identities.variant = saved.variant
        self._access.auth.accounts.keys.trust(saved.token_keys)
        self.service_addresses.overrides.update(saved.routes)
        self._initial_objects = saved.initial_objects
        if saved.enforces_rbac and self._access.is_deferred:
            self._access.switch_to_rbac(self._access.build_rbac_chain())
            self._set_up_admission()

    async def enforce_rbac(self) -> Authorizer:
        """If RBAC is deferred, stores the default Roles and bindings, and indexes the roles. Returns the authorizer.

        The first request that depends on the roles calls it. Propagates store errors.
        """
        async with self._switching:
            if self._access.is_deferred:
                with using_features(self.registry.features):
                    missing = (
                        initial for initial in initial_roles(for_node_join=False) if initial.plural != "clusterroles"
                    )
                    await bootstrap(self.registry, self._kv, missing)
                    chain = self._access.build_rbac_chain()
                    try:
                        await chain.start()
                    except BaseException:
                        await chain.stop()
                        raise
                self._access.switch_to_rbac(chain)
                self._set_up_admission()
                self.pipeline.auth = self._access.auth
        return self._access.authorizer

    @property
    def account_tokens(self) -> ServiceAccountTokens:
        """What issues and verifies the tokens of ServiceAccounts."""
        return self._access.auth.accounts

    def issue_process_token(self, account: dict[str, Any], process: str) -> str:
        """Returns a token of a ServiceAccount whose ID is the name of a process. It lasts for a year, as a pod's does."""
        accounts = self._access.auth.accounts
        return accounts.issue(account, accounts.audiences, EXTENDED_SECONDS, None, None, process)[0]

    def sign_account_token(self, account: dict[str, Any], secret_name: str) -> str:
        """Returns the token for a secret of type kubernetes.io/service-account-token."""
        return issue_for_secret(self._access.auth.accounts.keys, account, secret_name)

    def signing_key_pair(self) -> tuple[bytes, bytes]:
        """Returns `Listener.signing_key_pair`. Raises LookupError if the serving certificate comes from a file."""
        return self._listener.signing_key_pair

    @property
    def listener(self) -> Listener:
        """What accepts the server's connections. It may outlive the server."""
        return self._listener

    @property
    def ca(self) -> bytes:
        """The CA that signed the server's certificate, in PEM; empty without TLS. Call it after `start`."""
        return self._listener.identity.ca

    @property
    def credentials(self) -> Credentials:
        """The credentials for the administrator's kubeconfig. Certificates are issued on first use, after `start`."""
        return self._listener.credentials

    async def _check_store(self, needs_writes: bool = False) -> StoreHealth:
        """Checks the store. One in this process is asked each time, so that a test sees its faults at once."""
        await self.may_be_healthy.wait()
        now_s = asyncio.get_running_loop().time()
        is_in_process = hasattr(self._kv, "find_revision")
        passed_s = None if is_in_process else self._store_passed_s.get(needs_writes)
        if passed_s is not None and now_s < passed_s + STORE_CHECK_INTERVAL_S:
            return StoreHealth(serves_reads=True, serves_writes=needs_writes)
        try:
            async with asyncio.timeout(STORE_CHECK_S):
                await self._kv.get(b"/registry/health")
                serves_writes = needs_writes and not (await self._kv.status()).errors
        except STORE_ERRORS:
            return StoreHealth(serves_reads=False, serves_writes=False)
        if serves_writes or not needs_writes:
            self._store_passed_s[needs_writes] = now_s
        return StoreHealth(serves_reads=True, serves_writes=serves_writes)

    def in_process_transport(
        self, user: User = LOOPBACK_USER, *, shares_objects: bool = False, running: asyncio.Event | None = None
    ) -> InProcessTransport:
        """Creates an InProcessTransport for clients in this process. Raises ServiceUnavailable before `start`."""
        pipeline = self.pipeline
        assert self._loop is not None
        return InProcessTransport(pipeline, self._loop, user, shares_objects=shares_objects, running=running)

    async def renew_leases(self, namespace: str, names: Iterable[str], user_agent: str) -> set[str]:
        """Renews many Leases at once, for nodes in this process. Returns the names of the renewed Leases.

        Each remaining Lease needs its own request (see lease_renewals.py). With an audit log, this method renews no
        Leases.
        """
        if self._auditor is not None:
            return set()
        with using_features(self.registry.features):
            return await renew_leases(self.registry, namespace, names, LOOPBACK_USER.name, user_agent)

    def is_audited(self, request: Request) -> bool:
        """Returns whether the audit log would record a request of its `user`."""
        return self._audit_policy is not None and self._audit_policy.find(request, request.user).level > 0

    def depends_on_extension(self, path: str) -> bool:
        """Returns whether an extension API server may supply the response for a path, or a part of it."""
        assert self._aggregator is not None
        prefixes = tuple(f"/apis/{group}/" for group, _ in self._aggregator.delegated)
        if path == "/apis":
            return bool(prefixes)
        return f"{path}/".startswith(prefixes)

    def forget_caches(self) -> None:
        """Loses what a restart of kube-apiserver loses: the history of watches, and the caches of custom resources."""
        self.registry.forget_history()
        self._cold_caches.restart()

    async def expire(self) -> None:
        """Aborts the writes with 503, and terminates the watches with 410. Call it before another server takes over."""
        await self._drain_writes(0.0)
        await self._stop_own_watches()  # they would list again
        with using_features(self.registry.features):
            self.registry.expire_watches()

    async def _drain_writes(self, grace_s: float) -> None:
        if self._pipeline is not None:
            await self._pipeline.drain_writes(grace_s)

    async def _stop_own_watches(self) -> None:
        await self._tasks.stop()
        await self._access.stop()
        await self._watches.stop()
        await self.custom_resources.stop()

    async def stop(self) -> None:
        """Terminates watches and closes connections. It is idempotent, and safe to call after a failed start."""
        if self._owns_listener:
            self._listener.stop_accepting()
        await self._drain_writes(SHUTDOWN_S)
        await self._stop_own_watches()
        await self.webhooks.close()
        if self._aggregator is not None:
            await self._aggregator.stop()
        await self.registry.stop()
        if self._owns_listener:
            await self._listener.close()
        if self._auditor is not None:
            self._auditor.close()
            self._auditor = None


async def connect_to_store(endpoints: str | Sequence[str], tls: TlsConfig | None = None) -> Client:
    """Connects to an external store, for an `ApiServer`. Raises the errors of `kvcluster.connect`.

    As in kube-apiserver, a write waits for the store as long as its request may take. So a client of the API server gets
    the store's own error, such as "etcdserver: request timed out", and 504 only if the store does not respond at all.
    """
    from kvcluster.client import connect  # an embedded store needs no network client

    attempts_left = STORE_CONNECT_ATTEMPTS
    while True:
        try:
            return await connect(endpoints, tls=tls, write_timeout_s=WRITE_TIMEOUT_S)
        except STORE_ERRORS as error:
            attempts_left -= 1
            if not attempts_left or not is_timeout(error):
                raise
            log.warning("the store does not respond; its members may be waiting for their first leader")


async def _find_no_components() -> Mapping[str, str]:
    return {}


def check_catalog(config: ApiServerConfig) -> None:
    """Raises ConfigError for an invalid feature gate or runtime config, or for an API that is asked for and not served."""
    *_, unserved = _select_resources(features_of(config), tuple(config.runtime_config))
    if unserved and os.environ.get(UNSERVED_APIS_VARIABLE) != "1":
        problems = "; ".join(f"{setting}: {reason}" for setting, reason in unserved.items())
        raise ConfigError(
            f"runtime-config {problems}. To start anyway, with a warning, set the environment variable "
            f"{UNSERVED_APIS_VARIABLE}=1"
        )


def build_catalog(config: ApiServerConfig) -> Catalog:
    """Returns the built-in resources to serve, and warns about settings that have no effect. Raises ConfigError."""
    check_catalog(config)
    catalog, unsupported, unserved = _select_resources(features_of(config), tuple(config.runtime_config))
    if unsupported or unserved:
        log.warning("these feature gates and APIs are not implemented: %s", ", ".join([*unsupported, *unserved]))
    return catalog


def list_builtin_kinds(config: ApiServerConfig) -> list[tuple[str, str]]:
    """Returns the apiVersion and the kind of each resource that a server has without CRDs. Raises ConfigError."""
    catalog, _, _ = _select_resources(features_of(config), tuple(config.runtime_config))
    return [(resource.api_version, resource.kind) for resource in _add_metrics_api(catalog, config).resources()]


def _add_metrics_api(catalog: Catalog, config: ApiServerConfig) -> Catalog:
    if config.has_own_nodes and config.has_metrics_api:
        return _with_metrics(catalog, find_features(config.version).enabled["MetricsInV1"])
    return catalog


@lru_cache(MAX_CATALOGS)
def _select_resources(
    features: FeatureSet, settings: tuple[str, ...]
) -> tuple[Catalog, Sequence[str], Mapping[str, str]]:
    """Returns the catalog, the settings that only deserve a warning, and the result of `find_unserved_apis`."""
    catalog = catalog_of(features.version)
    runtime_config = parse_runtime_config(settings, catalog, features)
    catalog = offer_beta_versions(catalog, runtime_config, features)
    unserved = find_unserved_apis(runtime_config, catalog, features)
    catalog = disable_resources(catalog, runtime_config, features)
    gates = features.find_unsupported({resource.plural for resource in catalog.resources()})
    return catalog, [*gates, *find_unserved_stages(runtime_config)], unserved


@lru_cache(MAX_CATALOGS)
def _with_metrics(catalog: Catalog, has_v1: bool) -> Catalog:
    return catalog.with_custom_resources(resource for resource in METRICS if has_v1 or resource.version != "v1")
