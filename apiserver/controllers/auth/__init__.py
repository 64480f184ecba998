"""Credentials and roles. Upstream: pkg/controller/certificates, bootstrap, serviceaccount and clusterroleaggregation.

certificates              approves, signs and cleans up CertificateSigningRequests (CSR)
bootstrap_tokens          signs cluster-info and cleans up tokens, for `kubeadm join`
token_secrets             writes legacy service account tokens into Secrets
cluster_role_aggregation  fills in the rules of aggregated ClusterRoles
"""
