"""Certificates, TLS and mTLS. Each module can be used on its own.

local_hosts  the host names that no website can have
pki          creates CAs, and issues and signs certificates
tls          the store's TLS and mTLS settings, from etcd's flags
trust        the contexts of all TLS clients, and CA bundles
"""
