"""Binary encodings. Each module can be used on its own.

varints        protobuf varints
packed         in-memory compression of values
status_marker  the field of StatusResponse that identifies the server as kvcluster
"""
