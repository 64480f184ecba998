"""Outbound connections of the API server: to webhooks, aggregated API servers, and servers in pods.

services     finds the address of a server behind a Service
connecting   connects to it, if necessary through the kubelet of its node
sessions     HTTP over such connections
egress       chooses the HTTP proxy for a URL
responses    redirects and compression, for webhooks and OIDC issuers

Upstream: apiserver/pkg/util/webhook and apiserver/pkg/util/proxy.
"""

from apiserver.server.upstreams.connecting import Upgrade, connect, open_session, tls_context, tls_context_of, upgrade
from apiserver.server.upstreams.egress import Egress
from apiserver.server.upstreams.services import ServiceAddresses, Upstream
