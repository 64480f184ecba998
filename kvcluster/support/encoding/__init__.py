"""Encodings. The binary ones can each be used on their own.

varints        protobuf varints
deflate        DEFLATE and CRC-32, from the fastest installed library
packed         in-memory compression of values
chunking       cuts a stream of bytes into chunks
document_files the reader of users' YAML and JSON files, built on yaml_reader, json_reader and documents
documents      the documents of a YAML or JSON file, with the positions that a message about them needs, and their limits
json_reader    parses a JSON document with the values that Go gets, and finds the lines of its items and duplicate keys
yaml_reader    parses YAML by the rules of Kubernetes
"""
