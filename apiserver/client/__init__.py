"""A client for this API server, and for any other Kubernetes API server.

    transport       sends requests: over HTTP (http_transport), or to a server in the same process
    client          reads and writes objects; raises StatusError
    discovery       lists the resources that a server has
    kubeconfig      reads a kubeconfig file
    manifests       reads YAML and JSON files with objects; kustomize: builds kustomizations
    models          converts the models of other Python clients to plain objects
    objects         keys, controllers and conditions of objects
    reflector       lists and watches one resource, and recovers from errors
    informer        an indexed copy of a resource, with handlers for changes
    work_queue      keys to reconcile, with back-off
    leader_election lets one of several processes work at a time
    events          records the Events that `kubectl describe` shows, and limits their number
    timing          clocks with timers: the real time, or a time that a test sets

A controller has informers whose handlers put keys into a work queue, and workers that reconcile one key at a time.
"""

from typing import TYPE_CHECKING

from apiserver.client.client import (
    INITIAL_EVENTS_END,
    Client,
    Object,
    Objects,
    PropagationPolicy,
    WatchEvent,
    WatchStream,
)
from apiserver.client.discovery import Discovery, ServedResource, discover
from apiserver.client.events import EventRecorder, reference_to
from apiserver.client.informer import Informer, InformerFactory, Store
from apiserver.client.kustomize import find_parts, is_kustomization
from apiserver.client.leader_election import LeaderElector
from apiserver.client.manifests import MANIFEST_SUFFIXES, STDIN, ManifestError, Manifests, load_manifests, read_manifest
from apiserver.client.models import Model, is_model
from apiserver.client.objects import controller_of, is_deleting, is_finished, is_mirror, is_ready, key_of, split_key
from apiserver.client.reflector import Reflector
from apiserver.client.resources import ResourceLike, ResourceName, path_of, resource_name
from apiserver.client.timing import LoopClock, TimerClock, TimerHandle
from apiserver.client.transport import Answer, LineStream, Transport
from apiserver.client.work_queue import QueueClosedError, WorkQueue
from apiserver.errors import ServerUnreachableError
from apiserver.objects.meta import find_condition
from apiserver.objects.placement import MIRROR
from kvcluster.kubeconfig import Kubeconfig, KubeconfigError, load_kubeconfig
from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.client.http_transport import HttpTransport
else:  # this module imports aiohttp, which takes longer than everything else
    __getattr__ = lazy_getattr(__name__, http_transport=["HttpTransport"])

__all__ = [
    "INITIAL_EVENTS_END", "MANIFEST_SUFFIXES", "MIRROR", "STDIN", "Answer", "Client", "controller_of", "discover",
    "Discovery", "EventRecorder", "find_condition", "find_parts", "HttpTransport", "Informer", "InformerFactory",
    "is_deleting", "is_finished", "is_kustomization", "is_mirror", "is_model", "is_ready", "key_of", "Kubeconfig",
    "KubeconfigError", "LeaderElector", "LineStream", "load_kubeconfig", "load_manifests", "LoopClock", "ManifestError",
    "Manifests", "Model", "Object", "Objects", "path_of", "PropagationPolicy", "QueueClosedError", "read_manifest",
    "reference_to", "Reflector", "resource_name", "ResourceLike", "ResourceName", "ServedResource",
    "ServerUnreachableError", "split_key", "Store", "TimerClock", "TimerHandle", "Transport", "WatchEvent",
    "WatchStream", "WorkQueue",
]  # fmt: skip
