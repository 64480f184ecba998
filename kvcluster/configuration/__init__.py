"""Configuration and command-line flags. Each module can be used on its own.

settings        flags, declared as fields of a configuration
config          the configuration of a store server
tls_files       its TLS settings
arguments       function signatures, for editors and for error messages
argument_types  checks the arguments of public functions against their annotations
"""
