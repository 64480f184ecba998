"""Parses the text of the search field. The browser applies the result, because only it has the objects of a replay.

{namespace                             the value of -n; "" for -A; null if there is neither
 terms: [{text,                        a word, which may be a part of an object's name or state, or a label's key
          kinds, name}]                the KINDs (kinds.py) that the word names, and NAME if it is TYPE/NAME
 requirements: [[key, operator, values]]}   those of the label selectors
"""

from __future__ import annotations

import re
from typing import Any

from apiserver.client import Discovery
from apiserver.dashboard.kinds import qualify_kind
from apiserver.errors import bad_request
from apiserver.objects.meta import parse_label_selector

_WORD = re.compile(r"(?:\([^)]*\)?|\s+(?:in|notin)\s*(?=\()|\s*(?:,|[=!]?=|[<>])\s*|[^\s(])+")
"""A word ends at a space, unless that is inside a selector, as in "tier in (a, b), app = web"."""
_FLAG = re.compile(r"(--namespace|--selector|-[nl](?=$|=))=?(.*)|(-[nl])(.+)", re.S)
_OUTPUT = re.compile(r"(?:-o|--output|--sort-by|--context|--kubeconfig)=?(.*)", re.S)
_SWITCHES = ("-w", "--watch", "--show-labels", "--no-headers")
"""Like the flags of _OUTPUT, these do not change which objects kubectl finds in a cluster."""
_VERBS = ("get", "describe")
_OPERATOR = re.compile(r"[=!<>(,]")


def parse_query(query: str, discovery: Discovery) -> dict[str, Any]:
    """Raises StatusError if a selector is invalid, or a word of a kubectl command is not understood."""
    namespace: str | None = None
    terms: list[dict[str, Any]] = []
    selectors: list[str] = []
    all_words = _WORD.findall(re.sub("[\"']", "", query))
    # A single word is a name. So is "-0", unless it is part of a command.
    is_command = needs_verb = len(all_words) > 1 and all_words[0] in ("kubectl", *_VERBS)
    words = iter(all_words[1:] if is_command and all_words[0] == "kubectl" else all_words)
    for word in words:
        if word in _SWITCHES and len(all_words) > 1:
            continue
        if (output := _OUTPUT.fullmatch(word)) and (is_command or (not output[1] and len(all_words) > 1)):
            if not output[1]:
                next(words, "")
        elif word in ("-A", "--all-namespaces"):
            namespace = ""
        elif flag := _FLAG.fullmatch(word):
            value = flag[2] or flag[4] or next(words, "")
            if (flag[1] or flag[3]) in ("-n", "--namespace"):
                namespace = value or None
            else:
                selectors.append(value)
        elif word.startswith("--") or (is_command and word.startswith("-")):
            raise bad_request(f'The search does not understand the flag "{word}".')
        elif needs_verb:
            if word not in _VERBS:
                raise bad_request(f'The search does not understand "{word}". It understands "get" and "describe".')
            needs_verb = False
        else:
            types, _, name = word.partition("/")
            kinds = [] if "/" in name else _find_kinds(types, discovery)
            if kinds or not _OPERATOR.search(word):
                terms.append({"text": word, "kinds": kinds, "name": name if kinds else ""})
            else:
                selectors.append(word)
    requirements = [list(each) for selector in selectors for each in parse_label_selector(selector).requirements]
    return {"namespace": namespace, "terms": terms, "requirements": requirements}


def _find_kinds(types: str, discovery: Discovery) -> list[str]:
    """Returns the KINDs for a text such as "deploy" or "po,svc"; none unless each part names a resource."""
    resources = [discovery.find(name) if name else None for name in types.split(",")]
    kinds = [qualify_kind(resource.kind, resource.api_version) for resource in resources if resource is not None]
    return kinds if len(kinds) == len(resources) else []
