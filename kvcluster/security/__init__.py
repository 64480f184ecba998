"""Certificates and TLS. Each module can be used on its own.

pki    creates and signs certificates
tls    the TLS settings of the store, from etcd's flags
trust  the contexts of all TLS clients, and CA bundles
"""
