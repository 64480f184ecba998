"""The environment of the clients under test: it leads them to the test's cluster, and keeps them from the user's own.

env_blocks         `env`: what it changes, and when it begins and ends
client_defaults    redirects the defaults of client libraries inside `env`
in_cluster_logins  makes them ignore the token of a CI pod inside `env`
own_clusters       which clusters are the user's own inside `env`
connection_guard   blocks and ends connections to them
proxy_requests     finds the server that a client asks a proxy for
child_guard        keeps child processes from them
fork_server        gives the workers of `multiprocessing` the variables of the present block
client_files       the kubeconfig and kubectl's cache of a fake cluster
service_accounts   the kubeconfig of a ServiceAccount, and the check that a client has used it
renewed_tokens     renews the ServiceAccount tokens of the clients under test
"""
