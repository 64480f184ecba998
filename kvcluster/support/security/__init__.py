"""Certificates, TLS, mTLS and the keys of tokens. Each module can be used on its own.

jwt_keys     the keys of JSON Web Tokens, in the form that the installed PyJWT expects
local_hosts  the host names that no website can have
pki          creates CAs, and issues and signs certificates
tls          the store's TLS and mTLS settings, from etcd's flags
trust        the contexts of all TLS clients, and CA bundles
"""
