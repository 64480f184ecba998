"""Certificates, TLS and mTLS. Each module can be used on its own.

http_logs    keeps the tokens of malformed requests out of aiohttp's log
local_hosts  the host names that no website can have
pki          creates CAs, and issues and signs certificates
tls          the store's TLS and mTLS settings, from etcd's flags
trust        the contexts of all TLS clients, and CA bundles
self_issued  verifies the issuer of a certificate that has the same subject as its CA, and no key identifiers
"""
