"""Configuration and command-line flags. Each module can be used on its own.

settings        flags, declared as fields of a configuration
go_flags        command lines in the notation of Go
flag_help       the sections of --help
tls_files       the TLS settings of a listener or a peer
arguments       function signatures, for editors and for error messages
guesses         answers a wrong guess of an attribute with what to write
argument_types  checks the arguments of public functions against their annotations
go_durations    parses durations in Go's format, such as "30s", "1m30s" or "500ms", for flags and for the fields of objects
member_urls     the syntax of the http and https URLs of a member
"""
