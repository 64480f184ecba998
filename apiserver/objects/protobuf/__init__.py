"""Encodes and decodes Kubernetes objects in protobuf (`application/vnd.kubernetes.protobuf`).

Typed Go clients use this format by default and do not fall back to JSON. Objects are plain dicts here, too. There are no
generated classes: one table describes all messages, and the reader and writer of a message are built from it when they are
first needed.

Upstream: apimachinery/pkg/runtime/serializer/protobuf.
"""

from apiserver.objects.protobuf.decoder import decode_message
from apiserver.objects.protobuf.encoder import encode_message
from apiserver.objects.protobuf.envelope import (
    MAGIC,
    MEDIA_TYPE,
    MessageParts,
    decode_object,
    encode_items,
    encode_list,
    encode_object,
    frame_list,
    measure_items,
    open_envelope,
    watch_frame,
    wrap,
)
from apiserver.objects.protobuf.gnostic import (
    V2_MEDIA_TYPE,
    V3_MEDIA_TYPE,
    arrange_openapi_v2,
    arrange_openapi_v3,
    encode_openapi_v2,
    encode_v2_definition,
    encode_v2_path,
    encode_v3_definition,
    encode_v3_path,
)
from apiserver.objects.protobuf.table import fields_of, has_message, messages
from apiserver.objects.protobuf.wire import ProtobufError
