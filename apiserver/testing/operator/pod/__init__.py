"""Lets a local command take the place of the pod of the operator's Deployment. Read `operator_pod` first.

operator_pod  the pod: it starts and kills the process, with namespaces or without
container     what the Deployment says: the pod, the operator's container, its arguments and mounts
volumes       the pod's volumes, as files that follow their objects
token_secrets gives each process its own token where the pod reads one from a Secret
services      leads Services to the process, and checks that its webhooks respond
process       the operator as a subprocess that is never orphaned
threads       whether its threads need a CPU, and how long they have waited for one
environment   its private HOME, and the variables that it inherits

The pod's object stays on a simulated node. docs/decisions/0042-the-operators-pod.md has the reasons.
"""
