"""The controller manager: builds the enabled controllers, and runs their informers and workers.

    informers ──handlers──► queue ──worker──► reconcile(key) ──returned──► done
                              ▲                    │ raised
                              └───── backoff ──────┘

Workers start once every informer has synced; otherwise objects that are not listed yet would count as missing. A
reconcile that raises is retried with backoff, indefinitely. Conflict and NotFound are common (the informer was stale) and are
logged at debug level only.

Upstream: cmd/kube-controller-manager.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext
from functools import partial
from typing import Any

from apiserver.client import (
    Client,
    EventRecorder,
    Informer,
    InformerFactory,
    LoopClock,
    Object,
    ResourceName,
    ServerUnreachableError,
    TimerClock,
)
from apiserver.controllers.catalog import Factory, choose_controllers
from apiserver.controllers.controller import Controller, ControllerContext, Resumption
from apiserver.errors import ORDINARY_ERRORS, StatusError
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.features.delays import DELAY_TABLES, Delays, StateGate
from kvcluster.support.configuration.argument_types import check_choice, checked
from kvcluster.support.predicates import check_callback
from kvcluster.support.process.failed_checks import report_bug
from kvcluster.support.process.tasks import Nursery
from kvcluster.support.process.user_code import is_own_object, running_user_code
from kvcluster.support.timing.holds import Callees

log = logging.getLogger(__name__)


class ControllerManager:
    """Runs built-in and custom controllers against any Kubernetes API server, until `run` is cancelled.

    A fake cluster starts one for you. Create your own to run controllers against another cluster.

    Args:
        client: The connection to the API server.
        clock: The clock for delays and backoffs. Defaults to the system clock.
        names: The controllers, as in kube-controller-manager's `--controllers`: "*" enables the default ones, "-name"
            disables one. `Controller` subclasses run in addition to those.
        root_ca: The CA certificate (PEM) to publish in every namespace.
        signing: Returns the certificate and private key (PEM) of the CA that signs CSRs. With None, nothing is signed.
        sign_account_token: Returns a token for a service account and the name of a Secret.
        others: Factories of additional controllers by name. Use it to pass extra arguments, such as a cloud provider.
        version: The Kubernetes version to behave like, which should be that of the API server.
        feature_gates: The feature gates that differ from the defaults of that version.
        delays: With "realistic", the controllers see changes a moment later, and wait where those of Kubernetes do.
        gate: Makes workloads wait for the client under test. A fake cluster sets it for `delays="observed"`.

    Raises:
        ValueError: A controller name is unknown.
        TypeError: An entry of `names` is neither a string nor a subclass of `Controller`, or a callback has other
            parameters.
        ConfigError: The version or a feature gate is unknown.

    Example:

        manager = ControllerManager(client, names=["deployment-controller", "replicaset-controller"])
        task = asyncio.create_task(manager.run())
        ...
        task.cancel()
    """

    @checked
    def __init__(
        self,
        client: Client,
        clock: TimerClock | None = None,
        names: Iterable[str | type[Controller[Any]]] = ("*",),
        *,
        root_ca: str = "",
        signing: Callable[[], tuple[bytes, bytes]] | None = None,
        sign_account_token: Callable[[Object, str], str] | None = None,
        others: Mapping[str, Callable[[ControllerContext], Controller[Any]]] = {},
        version: str = DEFAULT_VERSION,
        feature_gates: Mapping[str, bool] = {},
        delays: Delays = "fast",
        gate: StateGate | None = None,
    ) -> None:
        check_choice("delays", delays, Delays)
        check_callback("signing", signing, [], is_optional=True)
        check_callback("sign_account_token", sign_account_token, ["account", "secret_name"], is_optional=True)
        check_callback("gate", gate, ["kind", "obj", "resume"], is_optional=True)
        for name, build in others.items():
            check_callback(f"others[{name!r}]", build, ["context"])
        clock = clock if clock is not None else LoopClock()
        self._informers = InformerFactory(client, clock, lag_s=DELAY_TABLES[delays].controller_reaction_s)
        self._client = client
        self._clock = clock
        self._features = find_features(version, feature_gates)
        self.recorders: list[EventRecorder] = []
        self._context = ControllerContext(
            client, self._informers, clock, self._recorder, root_ca, signing, sign_account_token, delays=delays,
            gate=gate,
        )  # fmt: skip
        self._added: asyncio.Queue[tuple[str, list[Informer]]] = asyncio.Queue()
        chosen = {**choose_controllers(names), **others}
        self.controllers: dict[str, Controller[Any]] = {}
        self.inputs: dict[str, set[ResourceName]] = {}
        """The resources for which the constructor of each of these first controllers has requested informers."""
        for name, build in chosen.items():
            with self._informers.adding_consumer() as informers:
                self.controllers[name] = self._build(name, build, None)
            self.inputs[name] = {informer.resource for informer in informers}
            self._added.put_nowait((name, []))

    def _build(self, name: str, build: Factory, resumption: Resumption | None) -> Controller[Any]:
        context, agent = self._context._replace(resumption=resumption), self._client.user_agent
        with using_features(self._features):
            # As upstream, each controller's user agent is the manager's, followed by the controller's name.
            return build(context.with_user_agent(f"{agent}/{name}") if agent else context)

    def resume(self, name: str, build: Factory, resumption: Resumption) -> list[Informer]:
        """Adds a controller that was dormant, even while the manager runs. Returns the informers that it needs."""
        check_callback("build", build, ["context"])
        with using_features(self._features), self._informers.adding_consumer() as informers:
            self.controllers[name] = self._build(name, build, resumption)
        self._added.put_nowait((name, informers))
        return informers

    async def run(self) -> None:
        """Reconciles until cancelled."""
        with using_features(self._features):
            await self._run()

    async def _run(self) -> None:
        async with self._informers:
            await self._informers.synced()
            try:
                async with Nursery() as nursery:
                    nursery.start(self._informers.wait_failed(), "failures of the controllers' informers")
                    while True:
                        name, informers = await self._added.get()
                        nursery.start(self._work(name, informers), name)
            finally:
                for controller in self.controllers.values():
                    controller.queue.close()
                for recorder in self.recorders:
                    await recorder.close()

    async def _work(self, name: str, informers: list[Informer]) -> None:
        for informer in informers:
            await informer.synced()
        controller = self.controllers[name]
        # A built-in cloud controller may call the provider of a user.
        is_built_in = is_own_object(controller) and is_own_object(getattr(controller, "cloud", controller))
        callees = Callees()

        async def reconcile_holding_clock(key: object) -> None:
            with callees.hold(f"controller {name}"):
                await controller.reconcile(key)

        reconcile = controller.reconcile if is_built_in else reconcile_holding_clock
        with nullcontext() if is_built_in else running_user_code():
            if not is_built_in:  # the queue checks only the wrapper
                check_callback("reconcile", controller.reconcile, ["key"], is_awaited=True)
            await controller.queue.run(controller.workers, reconcile, partial(_log_error, name, is_built_in))

    def _recorder(self, component: str, client: Client | None = None) -> EventRecorder:
        recorder = EventRecorder(client or self._client, component=component, clock=self._clock)
        self.recorders.append(recorder)
        return recorder

    def is_idle(self) -> bool:
        """Returns whether no key is queued or being reconciled. Delayed keys may be pending."""
        return all(controller.queue.is_idle() for controller in self.controllers.values())


def _log_error(name: str, is_built_in: bool, key: object, error: Exception) -> None:
    if isinstance(error, StatusError) and error.reason in ("AlreadyExists", "Conflict", "NotFound"):
        log.debug("%s %s: %s", name, key, error)
    elif isinstance(error, StatusError | ServerUnreachableError):
        log.warning("%s %s: %s", name, key, error)
    elif is_built_in and not isinstance(error, ORDINARY_ERRORS):
        report_bug(f"{name} {key}", error)
    else:
        log.error("%s %s", name, key, exc_info=error)
