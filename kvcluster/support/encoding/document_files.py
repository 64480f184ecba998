"""The one reader of the YAML and JSON files that users write. Its functions differ in how they find the documents.

    read_documents         manifests: all documents, as `kubectl apply -f` reads them
    read_first_document    a kubeconfig or a component's configuration, as client-go, etcd and kind read it
    read_only_document     the formats of our own, which have one document

A file is UTF-8, or UTF-16 with a byte order mark. All functions raise DocumentError.

Upstream: apimachinery pkg/util/yaml (YAMLOrJSONDecoder), and sigs.k8s.io/yaml.
"""

# ruff: noqa: PLC0415 - PyYAML is slow to load, and many processes read no YAML

from __future__ import annotations

import json
import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Iterator

from kvcluster.support.encoding.documents import Document, DocumentError

_SEPARATOR = re.compile(r"^---(.*)\n", re.MULTILINE)
_NOT_SPACE = re.compile(r"[^ \t\r\n]")
_MAX_JSON_BEFORE_YAML = 1
"""After more JSON documents than this, kubectl no longer tries to read the rest of a file as YAML."""


def read_documents(content: bytes, *, rejects_local_tags: bool = False) -> list[Document]:
    """Returns the documents of a file: YAML with `---` between them, or JSON objects in a row.

    An empty document has the value None. For duplicate keys, the last one wins. `YamlReader` explains `rejects_local_tags`.
    """
    text = _decode(content)
    if not text.lstrip().startswith("{"):
        return list(_read_yaml(text, 1, rejects_local_tags))

    from kvcluster.support.encoding.json_reader import parse_json

    documents: list[Document] = []
    start, end, line = 0, 0, 1
    while found := _NOT_SPACE.search(text, end):
        line += text.count("\n", start, found.start())
        start = found.start()
        try:
            document, end = parse_json(text, start, line)
        except json.JSONDecodeError as error:
            not_json = DocumentError(error.lineno, f"not JSON: {error.msg.removesuffix(' at')} at column {error.colno}")
            break
        documents.append(document)
    else:
        return documents

    # YAML may start with a brace too. If the rest is neither, the parser that read further knows the cause.
    if len(documents) > _MAX_JSON_BEFORE_YAML:
        raise not_json
    rest = text[max(end, text.rfind("\n", 0, start) + 1) :]
    try:
        return [*documents, *_read_yaml(rest, line, rejects_local_tags)]
    except DocumentError as not_yaml:
        raise (not_json if not_json.line > not_yaml.line else not_yaml) from None


def read_first_document(content: bytes, *, is_typed: bool = False) -> Document:
    """Returns the first document of a file, and ignores the others. The value of an empty file is None.

    `YamlReader` explains `is_typed`.
    """
    from kvcluster.support.encoding.yaml_reader import YamlReader

    return next(YamlReader(is_typed=is_typed).parse(_decode(content).encode()), Document(None))


def read_only_document(content: bytes, *, is_manifest: bool = False) -> Document:
    """Returns the one document of a file that is not empty. The value of an empty file is None.

    Whatever would silently drop a part of the file is an error: a second document, a duplicate key, a merge key that
    overrides a key, and a tag such as `!canary`. With `is_manifest`, the last two have the effect that they have in kubectl.
    """
    documents = read_documents(content, rejects_local_tags=not is_manifest)
    documents = [document for document in documents if document.value is not None]
    if not documents:
        return Document(None)
    if len(documents) > 1:
        raise DocumentError(documents[1].line, "expected a single document, but a second one starts here")
    for duplicate in documents[0].duplicates:
        key = json.dumps(duplicate.key)
        if not duplicate.is_merged:
            raise DocumentError(duplicate.line, f"key {key} already set in map")
        if not is_manifest:
            raise DocumentError(duplicate.line, f"the merge key << overrides the key {key}; move << above it")
    return documents[0]


def _decode(content: bytes) -> str:
    encoding = "utf-16" if content.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) else "utf-8-sig"
    try:
        return content.decode(encoding)
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(encoding, "replace").count("\n") + 1
        raise DocumentError(line, "the text is not valid UTF-8 or UTF-16; save the file as UTF-8") from None


def _read_yaml(text: str, line: int, rejects_local_tags: bool) -> Iterator[Document]:
    """Splits a text that starts in `line` at its separators, as kubectl does, and parses each part on its own."""
    from kvcluster.support.encoding.yaml_reader import YamlReader

    reader = YamlReader(rejects_local_tags=rejects_local_tags)
    if not text.endswith("\n"):
        text += "\n"  # kubectl ends every line, so a block at the end of the file keeps its newline
    parts = _SEPARATOR.split(text)
    for index in range(0, len(parts), 2):
        follows_separator = index > 0
        if follows_separator and parts[index - 1].strip()[:1] not in ("", "#"):
            raise DocumentError(line - 1, "invalid document separator: only a comment may follow --- in its line")
        documents = list(reader.parse(parts[index].encode(), line))
        if len(documents) > 1:  # kubectl silently drops it
            raise DocumentError(
                documents[1].line, "a separator must end with a line feed; save the file with LF or CRLF"
            )
        if not documents and follows_separator:
            documents = [Document(None, line)]
        yield from documents
        line += parts[index].count("\n") + 1
