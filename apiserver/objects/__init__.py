"""API objects: generic API machinery (meta), built-in kinds (kinds), pod helpers (placement) and protobuf."""
