"""Admission control: plugins that mutate or deny objects before they are stored.

`PLUGINS` are on by default. The server adds the plugins that need more than the object: webhooks, policies,
and the plugins of `certificates`, `devices`, `node_credentials`, `owner_references`, `policy_parameters` and `roles`,
which need its authorizer. It also adds IGNORED_OBJECTS if kvcluster runs the nodes. `select_plugins` then turns
plugins on and off by name, and puts them into kube-apiserver's order.

Upstream: plugin/pkg/admission.
"""

from apiserver.server.admission import (
    certificates,
    devices,
    node_credentials,
    owner_references,
    policy_parameters,
    roles,
)
from apiserver.server.admission.api_server import API_SERVER_ADDRESSES
from apiserver.server.admission.chain import (
    CONNECT,
    CREATE,
    DELETE,
    EMPTY_VALUES,
    NO_STEPS,
    UPDATE,
    AdmissionTrace,
    Attributes,
    Chain,
    Plugin,
    PluginStep,
    RelatedUpdate,
    Step,
    Steps,
    mutate,
)
from apiserver.server.admission.default_classes import DEFAULT_INGRESS_CLASS, DEFAULT_STORAGE_CLASS
from apiserver.server.admission.ignored import IGNORED_OBJECTS
from apiserver.server.admission.kinds import body_type, request_kind, set_body_defaults
from apiserver.server.admission.limits import LIMIT_RANGER
from apiserver.server.admission.namespaces import NAMESPACE_LIFECYCLE
from apiserver.server.admission.node_restriction import NODE_RESTRICTION
from apiserver.server.admission.nodes import NODE_TAINTS
from apiserver.server.admission.optional import OPTIONAL_PLUGINS
from apiserver.server.admission.options import UPDATE_VERBS, DeleteOptions, WriteOptions
from apiserver.server.admission.pod_resize import NODE_FEATURES, POD_RESIZE
from apiserver.server.admission.pod_security import POD_SECURITY
from apiserver.server.admission.pods import POD_TOPOLOGY, PRIORITY, RUNTIME_CLASS, default_tolerations, service_account
from apiserver.server.admission.quotas import RESOURCE_QUOTA
from apiserver.server.admission.selection import select_plugins
from apiserver.server.admission.storage import CLAIM_RESIZE, STORAGE_IN_USE

# Most servers have no policies and no webhooks.
lazy from apiserver.server.admission.mutating_policies import MutatingPolicies
lazy from apiserver.server.admission.validating_policies import ValidatingPolicies
lazy from apiserver.server.admission.webhooks import Webhooks

PLUGINS: tuple[Plugin, ...] = (
    NAMESPACE_LIFECYCLE,
    LIMIT_RANGER,
    service_account(),
    NODE_RESTRICTION,
    NODE_TAINTS,
    POD_SECURITY,
    PRIORITY,
    default_tolerations(),
    DEFAULT_STORAGE_CLASS,
    STORAGE_IN_USE,
    CLAIM_RESIZE,
    RUNTIME_CLASS,
    DEFAULT_INGRESS_CLASS,
    POD_TOPOLOGY,
    NODE_FEATURES,
    POD_RESIZE,
    API_SERVER_ADDRESSES,
    RESOURCE_QUOTA,
)
