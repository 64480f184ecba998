"""The fate of a pod's connection, for each entrance of a server and each state of the cluster.

The expectations come from kube-proxy 1.37 (pkg/proxy/nftables, topology.go and conntrack/cleanup.go), from the kubernetes
plugin of CoreDNS, and from the CNI plugin portmap. docs/reference/network-policy-rules.md explains the DIFFERENCES.
"""

ENFORCERS = ("can_connect", "simulated", "run", "real")
ENTRANCES = (
    "pod",
    "cluster IP",
    "headless",
    "external IP",
    "load balancer",
    "node port",
    "hostPort",
    "API",
    "UDP flow",
)
"""The UDP flow goes to the cluster IP, and always has the same source port. So it outlasts the changes of the policies."""

# The states follow each other in one cluster.
_TABLE = """
                               pod     cluster  headless  external  balancer  nodePort  hostPort  API     UDP
ready                          open    open     open      open      open      open      open      open    open
ingress denied                 silent  silent   silent    silent    silent    silent    silent    open    open
ingress from the client        open    open     open      open      open      open      open      open    open
egress denied                  silent  silent   silent    silent    silent    silent    silent    silent  open
egress to the server           open    open     open      open      open      open      open      silent  open
egress to the API server       silent  silent   silent    silent    silent    silent    silent    open    open
other source ranges            open    open     open      open      silent    open      open      open    open
no endpoints                   open    refused  unknown   refused   refused   refused   open      open    refused
no endpoints, egress denied    silent  refused  unknown   refused   refused   refused   silent    silent  refused
ready again                    open    open     open      open      open      open      open      open    open
failed node                    silent  silent   silent    silent    silent    silent    silent    open    silent
restarted                      open    open     open      open      open      open      open      open    open
restarted, ingress denied      silent  silent   silent    silent    silent    silent    silent    open    open
terminating                    open    open     unknown   open      open      open      open      open    open
deleted                        silent  refused  unknown   refused   refused   refused   refused   open    refused
deleted Service                silent  silent   unknown   -         -         refused   refused   open    -
"""
FATES = {line[:31].strip(): dict(zip(ENTRANCES, line[31:].split(), strict=True)) for line in _TABLE.splitlines()[2:]}

DIFFERENCES = {
    # `can_connect` judges only the policies, and counts a pod that is not ready as an endpoint.
    ("can_connect", "failed node"): dict.fromkeys(ENTRANCES, "open"),
    ("can_connect", "terminating"): {"headless": "open"},
    ("can_connect", "deleted"): {"pod": "open", "hostPort": "open"},
    ("can_connect", "deleted Service"): dict.fromkeys(("pod", "cluster IP", "node port", "hostPort"), "open"),
    # A simulated client knows only the failures that are certain.
    ("simulated", "deleted"): {"hostPort": "assumed"},
    ("simulated", "deleted Service"): dict.fromkeys(("cluster IP", "node port", "hostPort"), "assumed"),
}


def expect(enforcer: str, state: str) -> dict[str, str]:
    """Returns the fate at each entrance that the enforcer can try. Only a process has a UDP flow."""
    fates = FATES[state] | DIFFERENCES.get((enforcer, state), {})
    if enforcer in ("can_connect", "simulated"):
        fates["UDP flow"] = "-"
    return {entrance: fate for entrance, fate in fates.items() if fate != "-"}
