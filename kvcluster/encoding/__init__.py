"""Binary encodings. Each module can be used on its own.

varints        protobuf varints
packed         in-memory compression of values
status_marker  the field by which Status says that the server is kvcluster
"""
