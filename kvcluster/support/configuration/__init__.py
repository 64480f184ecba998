"""Configuration and command-line flags. Each module can be used on its own.

settings        flags, declared as fields of a configuration
go_flags        command lines in the notation of Go
flag_help       the sections of --help
tls_files       the TLS settings of a listener or a peer
arguments       function signatures, for editors and for error messages
guesses         answers a wrong guess of an attribute with what to write
argument_types  checks the arguments of public functions against their annotations
"""
