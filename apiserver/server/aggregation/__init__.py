"""The aggregation layer: proxies requests to the extension API server that an APIService names.

aggregator     proxies requests
availability   checks whether an extension server is available
documents      merges the resources of extension servers into discovery and OpenAPI

Upstream: kube-aggregator.
"""

from apiserver.server.aggregation.aggregator import ApiAggregator
