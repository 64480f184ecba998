"""Binary encodings. Each module can be used on its own.

varints        protobuf varints
packed         in-memory compression of values
chunking       cuts a stream of bytes into chunks
"""
