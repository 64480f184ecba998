"""certificates.k8s.io/v1: CertificateSigningRequest, PodCertificateRequest and ClusterTrustBundle.

Upstream: pkg/apis/certificates.
"""
