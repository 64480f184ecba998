"""The kubectl-like commands of a test. They are clients of the API server, so they work on a fake and on a real cluster.

objects           ObjectCommands: apply, get, patch, delete and the others
object_waits      `wait`: waits until objects reach a state, and explains why they have not
waiting           waits until applied workloads have their pods
installation      `install`: applies an operator's manifests, and provides what they presuppose
pod_logs          `logs`: chooses a container, and reads its log
placements        finds the pod that `placement` explains
connections       reads the objects that `can_connect` asks about
served_resources  resolves the names and kinds of resources
label_selectors   rejects a label selector that names an object, such as "deployment/web"
"""
