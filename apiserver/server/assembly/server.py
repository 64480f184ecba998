"""ApiServer: wires together the registry, access control, the HTTP server, custom resources and compaction.

start: bind ─▶ bootstrap ─▶ list ─▶ serve            stop: close watches ─▶ close sockets ─▶ stop caches

Upstream: apiserver/pkg/server (GenericAPIServer) and pkg/controlplane.
"""

# ruff: noqa: PLC0415 - aiohttp, cryptography and the audit log are slow to load, and optional at run time

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Coroutine, Iterable
from functools import cached_property, lru_cache, partial
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from apiserver.config import ApiServerConfig, features_of
from apiserver.errors import service_unavailable
from apiserver.features import FeatureSet, using_features
from apiserver.objects.kinds import METRICS, Catalog, catalog_of
from apiserver.objects.kinds.runtime_config import disable_resources, find_unserved_versions, parse_runtime_config
from apiserver.objects.meta import format_time
from apiserver.server.aggregation import ApiAggregator
from apiserver.server.allocation import ServiceAllocator, ServiceRanges
from apiserver.server.assembly.access_control import AccessControl, check_access_config
from apiserver.server.assembly.admission_chain import build_plugins
from apiserver.server.assembly.bootstrap import bootstrap
from apiserver.server.assembly.identity import Credentials, ServerIdentity
from apiserver.server.assembly.in_process import InProcessTransport
from apiserver.server.assembly.initial_objects import InitialObject, ServerNetwork, initial_objects
from apiserver.server.assembly.lease_renewals import renew_leases
from apiserver.server.assembly.repair import RepairLoop
from apiserver.server.auth import LOOPBACK_USER, User, issue_for_secret
from apiserver.server.configuration import (
    API_SERVICES,
    ConfigurationWatches,
    CrdController,
    EmptyResources,
    StoredWebhooks,
    build_policy_plugins,
    local_api_services,
)
from apiserver.server.http import (
    Extension,
    InFlightLimiter,
    Interceptor,
    Pipeline,
    Request,
    Response,
    Serve,
    StoreHealth,
)
from apiserver.server.registry import Allocator, Registry, enforce_limit_periodically
from apiserver.server.storage import compact_periodically
from apiserver.server.subresources import Kubelets, build_handlers, kubelet_socket_path
from apiserver.server.upstreams import ServiceAddresses
from kvcluster.client import Client
from kvcluster.errors import KvClusterError
from kvcluster.process.listening import listen_tcp, serve_tcp
from kvcluster.process.tasks import cancel_tasks
from kvcluster.timing.timers import LoopClock, TimerClock

if TYPE_CHECKING:
    from apiserver.server.audit import Auditor, AuditPolicy
    from apiserver.server.http import HttpServer

log = logging.getLogger(__name__)

SHUTDOWN_S = 0.5
"""How long `stop` waits for writes, and then for connections, before it aborts them.

It is far above the time of a write to a healthy store, and is what a stop costs if the store hangs.
"""
STORE_CHECK_S = 2.0
"""The default of kube-apiserver's --etcd-healthcheck-timeout. A slower store fails the health checks."""
MAX_CATALOGS = 16
"""The catalogs that the servers of a process share, with their documents: four settings for each Kubernetes version.

Beyond it, the least recently used one is built again.
"""
CONTROL_PATH = "/kvcluster/"
WILDCARDS = {"0.0.0.0": "127.0.0.1", "::": "::1"}
"""The address by which local clients reach a server that listens on all interfaces."""
HANDSHAKE_S = 10.0
"""The TLS handshake timeout of Go's default client, after which nobody waits. Then the connection is closed."""
CERTIFICATE_CHECK_S = 10.0
"""The interval between checks for a rotated serving certificate.

The old one is served for up to this long. Upstream polls every minute, but also watches the files.
"""


class ApiServer:
    """An API server. `kv` is a client of the store, which the caller closes.

    Raises ValueError or OSError for invalid settings.
    """

    def __init__(
        self, config: ApiServerConfig, kv: Client, clock: TimerClock | None = None, *, kinds: Catalog | None = None
    ) -> None:
        kinds = kinds or build_catalog(config)
        kinds = _with_metrics(kinds) if config.has_own_nodes else kinds
        clock = clock or LoopClock()
        self._config = config
        self._kv = kv
        check_access_config(config.access, config.host)
        self.registry = Registry(kinds, kv, clock, features_of(config), seed=config.seed, lifetime_s=config.event_ttl_s)
        """The registry, which reads and writes the server's objects without HTTP."""
        ranges = ServiceRanges(config.service_networks, config.node_ports)
        self._services = ServiceAllocator(self.registry, kv, ranges)
        self._repair = RepairLoop(self.registry, kv, self._services, clock)
        self.service_addresses = ServiceAddresses(self.registry, kubelet_socket_path)
        """The addresses of webhooks and aggregated API servers. Tests can set them."""
        self._access = AccessControl(config.access, self.registry)
        self._watches = ConfigurationWatches(self.registry)
        decide = self._access.authorizer.decide
        self.webhooks = StoredWebhooks(self.registry, self._watches, self.service_addresses, decide)
        self.registry.call_webhook = self.webhooks.call
        policies = build_policy_plugins(self.registry, self._watches, decide)
        plugins = build_plugins(config, decide, (*self._access.plugins(), *policies, *self.webhooks.plugins))
        empty = EmptyResources(self.registry, self._watches, "limitranges", "resourcequotas")
        allocators: dict[str, Allocator] = {
            ServiceAllocator.storage_prefix: self._services,
            RepairLoop.storage_prefix: self._repair,
            **self._watches.write_hooks(),
        }
        self.registry.extend(plugins, allocators, empty.is_empty)
        self._identity = ServerIdentity()
        self._signing: tuple[bytes, bytes] | None = None
        self.custom_resources = CrdController(self.registry, kinds)
        self._aggregator: ApiAggregator | None = None
        self.control: Extension | None = None
        """The handler for requests below /kvcluster/, which inspect and control this server's cluster."""
        self.may_be_healthy = asyncio.Event()
        """The event that health checks wait for. A CLI command clears it while other components are starting."""
        self.may_be_healthy.set()
        self._pipeline: Pipeline | None = None
        self._interceptor: Interceptor | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self.web: HttpServer | None = None
        """The HTTP server; None before the first connection."""
        self._listener: asyncio.Server | None = None
        self._background_tasks: list[asyncio.Task[None]] = []
        self._audit_policy: AuditPolicy | None = None
        self._auditor: Auditor | None = None
        if config.audit.log_path:
            from apiserver.server.audit import load_policy

            with using_features(self.registry.features):
                self._audit_policy = load_policy(config.audit.policy_file)
        self._url = ""

    @property
    def url(self) -> str:
        """The server's URL. It is empty before `start`."""
        if self._url:
            # The caller is about to connect. Loading aiohttp takes 0.2 s, which may be longer than a client waits.
            from apiserver.server.http import HttpServer  # noqa: F401 - loaded early
        return self._url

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
        config = self._config
        self._loop = asyncio.get_running_loop()
        listening = _bind(config.host, config.port)
        try:
            if self._audit_policy is not None:
                from apiserver.server.audit import Auditor, LogFile

                self._auditor = Auditor(self._audit_policy, LogFile(config.audit), self.registry.clock)
            host, port = listening.getsockname()[:2]
            local = WILDCARDS.get(host, host)
            advertised = local if config.advertise_address in ("", *WILDCARDS) else config.advertise_address
            network = ServerNetwork(advertised, port, config.access.serves_tls, config.service_networks)
            tls = self._build_tls(network)
            scheme = "http" if tls is None else "https"
            self._aggregator = ApiAggregator(
                self.registry,
                self.service_addresses,
                self._access.proxy_certificate(self._identity),
                rejects_redirects=config.rejects_aggregated_redirects,
            )
            kubelets = Kubelets(
                self.registry, config.kubelets, partial(self._access.kubelet_certificate, self._identity)
            )
            self._pipeline = Pipeline(
                self.registry, f"{config.advertise_address or host}:{port}", self._check_store, self._access.auth, scheme=scheme,
                handlers=build_handlers(kubelets, self.service_addresses),
                in_flight=InFlightLimiter(config.max_requests_in_flight, config.max_mutating_in_flight),
                interceptor=self._interceptor, auditor=self._auditor, extension=self._serve_extensions,
            )  # fmt: skip
            self._access.trust_clients(self._identity.client_ca)
            now = format_time(self.registry.clock.now_s())
            objects = [*initial_objects(network, self._access.authentication_data(self._identity), now, config)]
            await self._services.repair()
            await self.custom_resources.load()
            local_services = local_api_services(self.registry.catalog)
            api_services = (InitialObject(API_SERVICES, "apiservices", service) for service in local_services)
            access_objects = self._access.initial_objects(network, self._identity)
            await bootstrap(self.registry, self._kv, (*objects, *access_objects, *api_services))
            await self.registry.start()
            await self._access.start()
            await self.custom_resources.start()
            self._watches.add(API_SERVICES, "apiservices", self._aggregator.set_services)
            await self._watches.start()
            context = None if tls is None else tls.context
            self._listener = await serve_tcp(self._connect, listening, context, handshake_s=HANDSHAKE_S)
        except BaseException:
            listening.close()
            await self.stop()
            raise
        self._url = f"{scheme}://[{local}]:{port}" if ":" in local else f"{scheme}://{local}:{port}"
        if tls is not None:
            self._start_task(self._check_certificates(tls), "certificates")
        if config.compaction_interval_s:
            on_compacted = self.registry.evict_changes
            self._start_task(compact_periodically(self._kv, config.compaction_interval_s, on_compacted), "compaction")
        self._start_task(enforce_limit_periodically(self.registry, self._kv, config.max_events), "old events")
        self._start_task(self._repair.run(objects), "repair")

    async def _serve_extensions(self, request: Request, serve: Serve) -> Response | None:
        """Serves requests for aggregated API groups, and for the cluster's control endpoints."""
        if self.control is not None and request.path.startswith(CONTROL_PATH):
            return await self.control(request, serve)
        assert self._aggregator is not None
        return await self._aggregator.serve(request, serve)

    def _start_task(self, job: Coroutine[Any, Any, None], name: str) -> None:
        """Runs a task in the background until `stop`."""
        self._background_tasks.append(asyncio.get_running_loop().create_task(job, name=name))

    def _connect(self) -> asyncio.BaseProtocol:
        """Returns the protocol for a new connection.

        The first call creates the HTTP server, which many clusters never need.
        """
        if self.web is None:
            from apiserver.server.http import HttpServer

            assert self._pipeline is not None
            self.web = HttpServer(self._pipeline)
        return self.web()

    def sign_account_token(self, account: dict[str, Any], secret_name: str) -> str:
        """Returns the token for a secret of type kubernetes.io/service-account-token."""
        return issue_for_secret(self._access.auth.accounts.keys, account, secret_name)

    def signing_key_pair(self) -> tuple[bytes, bytes]:
        """Returns the (certificate, private key) of the CA that signs CSRs, in PEM.

        This is the server's own CA. A server without TLS creates a CA on the first call. Raises LookupError if the
        serving certificate comes from a file.
        """
        if self._signing is None:
            if self._config.access.serves_tls:
                if not self._identity.authority:
                    raise LookupError("the API server has no CA of its own")
                self._signing = self._identity.authority, self._identity.authority_key
            else:
                from kvcluster.security.pki import make_ca

                ca = make_ca()
                self._signing = ca.certificate, ca.key
        return self._signing

    @property
    def ca(self) -> bytes:
        """The CA that signed the server's certificate, in PEM; empty without TLS. Call it after `start`."""
        return self._identity.ca

    @cached_property
    def credentials(self) -> Credentials:
        """The credentials for the administrator's kubeconfig. Certificates are issued on first use, after `start`."""
        credentials = self._access.credentials(self._identity)
        if not self._identity.serving:
            return credentials
        from kvcluster.security.pki import choose_server_name

        host = urlsplit(self._url).hostname or ""
        return credentials._replace(server_name=choose_server_name(self._identity.serving, host))

    def _build_tls(self, network: ServerNetwork) -> Any:
        """Builds the TLS settings. Returns None for plain HTTP."""
        if not self._config.access.serves_tls:
            return None
        from apiserver.server.assembly.tls import ApiServerTls

        tls = ApiServerTls(self._config.access, self._config.host, (network.service_address, network.host))
        self._identity = tls.identity
        return tls

    async def _check_certificates(self, tls: Any) -> None:
        while True:
            await asyncio.sleep(CERTIFICATE_CHECK_S)
            error = tls.reload_if_changed()
            if error:
                log.warning("the serving certificate was not reloaded: %s", error)

    async def _check_store(self) -> StoreHealth:
        await self.may_be_healthy.wait()
        try:
            async with asyncio.timeout(STORE_CHECK_S):
                await self._kv.get(b"/registry/health")
                return StoreHealth(serves_reads=True, serves_writes=not (await self._kv.status()).errors)
        except (KvClusterError, OSError, TimeoutError):
            return StoreHealth(serves_reads=False, serves_writes=False)

    def in_process_transport(
        self, user: User = LOOPBACK_USER, *, shares_objects: bool = False, running: asyncio.Event | None = None
    ) -> InProcessTransport:
        """Creates an InProcessTransport for clients in this process. Raises ServiceUnavailable before `start`."""
        if self._pipeline is None or self._loop is None:
            raise service_unavailable("the API server is not started")
        return InProcessTransport(self._pipeline, self._loop, user, shares_objects=shares_objects, running=running)

    async def renew_leases(self, namespace: str, names: Iterable[str], user_agent: str) -> set[str]:
        """Renews many Leases at once, for nodes in this process. Returns the names of the renewed Leases.

        Each remaining Lease needs its own request (see lease_renewals.py). With an audit log, this method renews no
        Leases.
        """
        if self._auditor is not None:
            return set()
        with using_features(self.registry.features):
            return await renew_leases(self.registry, namespace, names, LOOPBACK_USER.name, user_agent)

    async def drain_writes(self, grace_s: float) -> None:
        """Waits up to `grace_s` seconds for the writes in flight, then aborts them. Their clients get 503."""
        if self._pipeline is not None:
            await self._pipeline.drain_writes(grace_s)

    async def stop(self) -> None:
        """Terminates watches and closes connections. It is idempotent, and safe to call after a failed start."""
        tasks, self._background_tasks = self._background_tasks, []
        await cancel_tasks(tasks)
        await self._access.stop()
        if self._listener is not None:
            self._listener.close()
            self._listener = None
        await self.drain_writes(SHUTDOWN_S)
        await self._watches.stop()
        await self.webhooks.close()
        if self._aggregator is not None:
            await self._aggregator.stop()
        await self.custom_resources.stop()
        await self.registry.stop()
        if self.web is not None:
            await self.web.shutdown(SHUTDOWN_S)
            self.web = None
        if self._auditor is not None:
            self._auditor.close()
            self._auditor = None


def _bind(host: str, port: int) -> socket.socket:
    try:
        return listen_tcp(host, port)
    except OSError as error:
        raise OSError(error.errno, f"cannot listen on {host}:{port}: {error.strerror}") from error


def build_catalog(config: ApiServerConfig) -> Catalog:
    """Returns the built-in resources to serve, and warns about settings that have no effect. Raises ConfigError."""
    catalog, unsupported = _select_resources(features_of(config), tuple(config.runtime_config))
    if unsupported:
        log.warning("these feature gates and APIs are not implemented: %s", unsupported)
    return catalog


@lru_cache(MAX_CATALOGS)
def _select_resources(features: FeatureSet, settings: tuple[str, ...]) -> tuple[Catalog, str]:
    """Returns the catalog, and the settings that have no effect."""
    catalog = catalog_of(features.version)
    runtime_config = parse_runtime_config(settings, catalog, features)
    unsupported = [*features.find_unsupported(), *find_unserved_versions(runtime_config)]
    return disable_resources(catalog, runtime_config, features), ", ".join(unsupported)


@lru_cache(MAX_CATALOGS)
def _with_metrics(catalog: Catalog) -> Catalog:
    return catalog.with_custom_resources(METRICS)
