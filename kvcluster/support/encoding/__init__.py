"""Binary encodings. Each module can be used on its own.

varints        protobuf varints
deflate        DEFLATE and CRC-32, from the fastest installed library
packed         in-memory compression of values
chunking       cuts a stream of bytes into chunks
"""
