"""Dynamic configuration: the server watches CRDs, admission webhooks, policies and roles for changes.

watches           watches the configuration objects, and reports changes
custom_resources  serves the resources of CRDs, and writes their status
compiled_crds     the compiled CRDs that the servers of a process share
api_services      the APIServices of the groups that this server serves itself
plugins           admission webhooks (webhook_calls) and policies; tracks whether any LimitRange or ResourceQuota exists
authorizers       the authorization modes, such as RBAC and Node
authorization_config, authorization_webhook    the settings of authorization webhooks, and their authorizer
node_graph        finds the objects of a node in the watch caches, for the Node authorizer
oidc_issuers      fetches the keys of OIDC issuers, and verifies ID tokens with them
stored_index      an index of objects, such as roles, for authorization decisions
webhook_calls         the HTTP client for admission, conversion and authorization webhooks: posts a review to a URL or a
                      Service
webhook_certificates  warns if the certificate of a webhook has expired by the cluster's clock

Upstream: apiserver/pkg/admission/configuration and the controllers of apiextensions-apiserver.
"""

from apiserver.server.configuration.api_services import GROUP as API_SERVICES
from apiserver.server.configuration.api_services import local_api_services, sync_api_services
from apiserver.server.configuration.authorizers import MODES, RBAC_GROUP, AuthorizerChain
from apiserver.server.configuration.custom_resources import CrdController
from apiserver.server.configuration.plugins import EmptyResources, StoredWebhooks, build_policy_plugins
from apiserver.server.configuration.watches import ConfigurationWatches
