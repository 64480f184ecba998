"""The cloud controllers and cloud providers: node instances, load balancers and routes.

interface           the Cloud protocol, which a cloud provider implements
node_controllers    initialize nodes, and delete those whose instance is gone
load_balancers      creates and deletes the load balancers of Services
routes              creates and deletes the routes to each node's pod CIDR
simulated           the provider for simulated nodes
local               the provider for real nodes on the local host; starts and stops them with their Node objects

Upstream: cloud-controller-manager, k8s.io/cloud-provider.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from apiserver.controllers import Controller, ControllerContext
from apiserver.controllers.clouds.interface import METHOD_ARGUMENTS, Cloud, CloudRoute, Instance, implements
from apiserver.controllers.clouds.load_balancers import LoadBalancerController
from apiserver.controllers.clouds.local import BALANCER_ADDRESSES, LocalCloud, LocalInstanceController
from apiserver.controllers.clouds.local import SCHEME as LOCAL_SCHEME
from apiserver.controllers.clouds.node_controllers import (
    UNINITIALIZED,
    CloudNodeController,
    CloudNodeLifecycleController,
)
from apiserver.controllers.clouds.routes import RouteController
from apiserver.controllers.clouds.simulated import simulated_cloud
from kvcluster.support.predicates import check_callback

__all__ = ["Cloud", "CloudRoute", "Instance", "cloud_controllers"]


def cloud_controllers(cloud: Cloud) -> dict[str, Callable[[ControllerContext], Controller[Any]]]:
    """Returns the cloud-controller-manager's controllers by their upstream names, for `ControllerManager`.

    As upstream, a controller is left out if the provider does not implement what it needs.

    Raises:
        TypeError: A method of the cloud has other parameters than in `Cloud`.
    """
    for name, arguments in METHOD_ARGUMENTS.items():
        method = getattr(cloud, name, None)
        check_callback(f"{type(cloud).__name__}.{name}", method, arguments, is_optional=True, is_awaited=True)
    controllers: dict[str, Callable[[ControllerContext], Controller[Any]]] = {}
    if implements(cloud, "find_instance"):
        controllers["cloud-node-controller"] = partial(CloudNodeController, cloud=cloud)
        controllers["cloud-node-lifecycle-controller"] = partial(CloudNodeLifecycleController, cloud=cloud)
    if implements(cloud, "ensure_load_balancer"):
        controllers["service-lb-controller"] = partial(LoadBalancerController, cloud=cloud)
    if getattr(cloud, "has_routes", False):
        controllers["node-route-controller"] = partial(RouteController, cloud=cloud)
    return controllers


def __dir__() -> list[str]:
    return __all__
