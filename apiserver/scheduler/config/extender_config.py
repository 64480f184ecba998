"""The configuration of a scheduler extender (plugins/extender.py), as in KubeSchedulerConfiguration.

extenders:
  - urlPrefix: https://extender.example.com/scheduler
    filterVerb: filter                 # POST https://extender.example.com/scheduler/filter
    prioritizeVerb: prioritize
    preemptVerb: preempt
    bindVerb: bind
    weight: 1                          # the weight of its scores
    httpTimeout: 5s
    nodeCacheCapable: true             # requests contain only the names of nodes
    managedResources:                  # it is called only for pods that request one of these
      - name: example.com/gpu
        ignoredByScheduler: true       # the scheduler itself does not count it
    ignorable: true                    # pods are scheduled without it if it does not respond
    tlsConfig: {caFile: ca.pem, certFile: client.pem, keyFile: client-key.pem, insecure: false}

Upstream: Extender in k8s.io/kube-scheduler/config/v1/types.go.
"""

from __future__ import annotations

from typing import NamedTuple

from kvcluster.support.configuration.settings import repr_non_defaults


class ExtenderConfig(NamedTuple):
    """A scheduler extender: an HTTP webhook that filters, scores, preempts or binds.

    A verb is the last path segment of a request. An empty verb means that the extender does not support the call.

    Attributes:
        url: The URL prefix of all requests.
        filter_verb: The verb for filtering nodes.
        prioritize_verb: The verb for scoring nodes.
        preempt_verb: The verb for choosing preemption victims.
        bind_verb: The verb for binding pods.
        weight: The weight of its scores.
        timeout_s: The timeout of each request, in seconds. A negative value means no limit.
        sends_names: Sends only node names, because the extender caches the nodes (`nodeCacheCapable`).
        resources: The extender is called only for pods that request one of these resources. Empty means all pods.
        ignored_resources: The resources that the scheduler itself does not count.
        is_ignorable: Schedules pods without the extender if it does not respond.
        is_insecure: Skips the verification of the server's certificate.
        ca_file: The path of the CA bundle. Defaults to the system's CAs.
        cert_file: The path of the client certificate, for mTLS.
        key_file: The path of its private key.
        server_name: The name that the server's certificate must have. Defaults to the host of the URL.
        ca_data: The CA bundle in PEM. Each `…_data` field takes precedence over its `…_file` field.
        cert_data: The client certificate in PEM.
        key_data: Its private key in PEM.

    Example:

        extender = ExtenderConfig("http://127.0.0.1:8888/scheduler", filter_verb="filter", is_ignorable=True)
    """

    url: str
    filter_verb: str = ""
    prioritize_verb: str = ""
    preempt_verb: str = ""
    bind_verb: str = ""
    weight: int = 1
    # kube-scheduler's DefaultExtenderTimeout.
    timeout_s: float = 5.0
    sends_names: bool = False
    resources: tuple[str, ...] = ()
    ignored_resources: tuple[str, ...] = ()
    is_ignorable: bool = False
    is_insecure: bool = False
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    server_name: str = ""
    ca_data: bytes = b""
    cert_data: bytes = b""
    key_data: bytes = b""

    def __repr__(self) -> str:
        return repr_non_defaults(self._replace(key_data=self.key_data and b"hidden"))
