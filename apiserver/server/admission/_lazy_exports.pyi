# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.server.admission.mutating_policies import MutatingPolicies as MutatingPolicies
from apiserver.server.admission.validating_policies import ValidatingPolicies as ValidatingPolicies
from apiserver.server.admission.webhooks import Webhooks as Webhooks
