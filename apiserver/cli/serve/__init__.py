"""`apiserver serve`: the API server on its own, with the flags of kube-apiserver.

command         the entry point, which bypasses click
flags           parses the flags in Go's notation
upstream_flags  says for each flag of kube-apiserver whether it is honored, ignored or rejected
serving         runs the server
cluster         also runs controllers, nodes or the test API in the server's process
"""
