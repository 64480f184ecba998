"""Server-side apply, and the owners of fields. Upstream: structured-merge-diff, and apimachinery's managedfields.

managed_fields  applies a configuration, and updates metadata.managedFields for every write
field_set       sets of field paths, in the format FieldsV1
field_versions  field ownership across API versions
shape           the merge schemas, which decide which fields can have different owners
compare         the fields of a configuration, and those in which two objects differ
apply_merge     validates and merges a configuration, and removes the fields that it dropped
overlay         merges fields like server-side apply, but without owners
"""
