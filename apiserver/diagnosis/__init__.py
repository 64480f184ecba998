"""Cluster diagnostics: who changed what, and why an object is not ready. Works with any Kubernetes API server.

progress            explains why an object is not ready, by following its dependencies
loading             reads the objects for a diagnosis from an API server
verdicts            the result of a diagnosis, and its one-line reason
details             extracts the actionable part of a message
report              formats the output of `why`
conventions         the readiness of any kind, by the rules of kstatus
deletions           explains what blocks a deletion
checks              mistakes in a spec that the status does not show
dangling            references whose target does not exist
targets             reads the objects that references may name
ports               warnings about Services, probes and hooks whose port no container declares
ineffective         warnings about Services, NetworkPolicies, PDBs and DaemonSets that are valid but unlikely to work
policy_mistakes     warnings about NetworkPolicies that contradict the other objects
connections         whether NetworkPolicies allow a connection between two objects
forecast            the objects that decide where such a connection goes
denied_connections  adds the NetworkPolicies that keep an unready pod from a Service to its problem
named_services      finds the Services that a pod names
readiness           the states of pods and workloads, in kubectl's terms
crashes             how a container crashed: its exit code, or the binary that could not be started
crash_logs          adds the last log line of a crashed container to its problem
assumptions         fetches and formats the record of what nodes have assumed
dependents          objects whose target is missing, such as a Service without pods
kinds               gives an object its type by the name of its kind
known_objects       an index over a set of listed objects
unserved_kinds      explains a removed API version, or a kind whose CRD is missing
health              whether the API server responds, and which members of the store are down
changes             a stream of object changes, including the recent past
activity            a one-line description of each change
authors             attributes a change to a client
history             the change history of an object, from the store
differences         a field-by-field diff of two versions of an object
variables           warns about `$(NAME)` in a container's `env` that comes before the definition of NAME
"""
