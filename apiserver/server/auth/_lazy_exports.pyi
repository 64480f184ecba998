# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.server.auth.bootstrap_policy import build_bootstrap_policy as build_bootstrap_policy
from apiserver.server.auth.bootstrap_policy import read_default_role as read_default_role
from apiserver.server.auth.bootstrap_policy import reconcile as reconcile
from apiserver.server.auth.escalation import escalation_message as escalation_message
from apiserver.server.auth.node_authorizer import NodeAuthorizer as NodeAuthorizer
from apiserver.server.auth.node_authorizer import Vertex as Vertex
from apiserver.server.auth.node_authorizer import claim_of_volume as claim_of_volume
from apiserver.server.auth.node_authorizer import read_vertex as read_vertex
from apiserver.server.auth.rbac import RoleIndex as RoleIndex
