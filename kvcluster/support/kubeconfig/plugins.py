"""Runs the exec plugin of a kubeconfig's user.

Upstream: client-go plugin/pkg/client/auth/exec, and pkg/apis/clientauthentication/v1.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from typing import Any, NamedTuple, TextIO

from kvcluster.support.encoding.document_files import read_documents
from kvcluster.support.kubeconfig.entries import Entry, KubeconfigError, Selection
from kvcluster.support.terminal import echo, sanitize
from kvcluster.support.timing import unpatched

PLUGIN_TIMEOUT_S = 300.0
"""The timeout of an exec plugin. It allows for a login in a browser. After it, the plugin is killed, and has failed."""
MAX_QUOTED_CHARACTERS = 1000
"""An error quotes this much of the end of a plugin's standard error."""
_POLL_S = 0.1
_displays: list[TextIO] = []
_V1, _V1BETA1 = "client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"
_EXTENSION = "client.authentication.k8s.io/exec"


class PluginCredentials(NamedTuple):
    """What a plugin has printed. `expiry` is a time in RFC 3339, or "" if the credentials do not expire."""

    token: str
    certificate: bytes
    key: bytes
    expiry: str

    def __repr__(self) -> str:
        return f"PluginCredentials(expiry={self.expiry!r})"


def check_plugin(user: Entry) -> None:
    """Raises KubeconfigError if kubectl rejects the settings of the user's plugin."""
    plugin = user.fields["exec"]
    if not plugin.get("command"):
        raise user.error("exec has no command")
    if plugin.get("apiVersion") not in (_V1, _V1BETA1):
        raise user.error(f"exec: apiVersion must be {_V1} or {_V1BETA1}")
    if not all(variable and variable.get("name") for variable in plugin.get("env") or ()):
        raise user.error("exec: each variable of env needs a name")
    if _find_interactive_mode(plugin) not in ("Never", "IfAvailable", "Always"):
        raise user.error("exec: interactiveMode must be Never, IfAvailable or Always")


def _find_interactive_mode(plugin: dict[str, Any]) -> str:
    return plugin.get("interactiveMode") or ("IfAvailable" if plugin["apiVersion"] == _V1BETA1 else "")


def run_plugin(selection: Selection, authority: bytes, cancelled: threading.Event | None = None) -> PluginCredentials:
    """Runs the plugin, and blocks until it exits or `cancelled` is set. Raises KubeconfigError.

    `authority` is the cluster's CA bundle, which the plugin may ask for.
    """
    user, plugin = selection.user, selection.user.fields["exec"]
    mode = _find_interactive_mode(plugin)
    is_interactive = mode != "Never" and os.isatty(0)
    if mode == "Always" and not is_interactive:
        raise user.error("exec: interactiveMode is Always, but standard input is not a terminal")
    spec: dict[str, Any] = {"interactive": is_interactive}
    if plugin.get("provideClusterInfo"):
        spec["cluster"] = _describe_cluster(selection.cluster.fields, authority)
    request = {"kind": "ExecCredential", "apiVersion": plugin["apiVersion"], "spec": spec}
    added = {variable["name"]: variable.get("value") or "" for variable in plugin.get("env") or ()}
    environment = {**os.environ, **added, "KUBERNETES_EXEC_INFO": json.dumps(request)}
    command = [plugin["command"], *(argument or "" for argument in plugin.get("args") or ())]

    location = f"{user.location}: exec: {command[0]}"
    try:
        output = _execute(location, command, environment, is_interactive, cancelled or threading.Event())
    except OSError as error:
        hint = f"\n{sanitize(plugin['installHint'])}" if plugin.get("installHint") else ""
        raise KubeconfigError(f"{location}: {error.strerror or error}{hint}") from None
    except ValueError as error:  # a null character in an argument, or "=" in the name of a variable
        raise KubeconfigError(f"{location}: {error}") from None
    return _parse_credentials(location, output, plugin["apiVersion"])


def _describe_cluster(cluster: dict[str, Any], authority: bytes) -> dict[str, Any]:
    names = ("server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url", "disable-compression")
    described = {name: cluster[name] for name in names if cluster.get(name)}
    if authority:
        described["certificate-authority-data"] = b64encode(authority).decode()
    extensions = {item.get("name"): item.get("extension") for item in cluster.get("extensions") or () if item}
    return {**described, "config": extensions.get(_EXTENSION)}


def _execute(
    location: str, command: list[str], environment: dict[str, str], is_interactive: bool, cancelled: threading.Event
) -> bytes:
    """Returns the command's standard output. Its standard error is passed on at once, because it may ask for a login.

    Standard error goes through a file: a pipe would stay open in a browser that the plugin starts.
    """
    deadline_s = unpatched.monotonic() + PLUGIN_TIMEOUT_S
    with ExitStack() as stack:
        path = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "stderr")
        sink = stack.enter_context(open(path, "wb"))
        messages = stack.enter_context(open(path, encoding="utf-8", errors="replace"))
        stdin, stderr = (None, None) if is_interactive else (subprocess.DEVNULL, sink)
        process = subprocess.Popen(command, env=environment, stdin=stdin, stdout=subprocess.PIPE, stderr=stderr)
        stack.enter_context(process)
        stack.callback(process.kill)
        output, said = None, ""
        while output is None:
            if cancelled.is_set() or unpatched.monotonic() > deadline_s:
                raise KubeconfigError(f"{location} did not exit within {PLUGIN_TIMEOUT_S:g} s")
            with suppress(subprocess.TimeoutExpired):
                output, _ = process.communicate(timeout=_POLL_S)
            said = (said + _pass_on(messages))[-MAX_QUOTED_CHARACTERS:]
    if process.returncode:
        raise KubeconfigError(f"{location} failed (exit code {process.returncode}): {sanitize(said.strip())}")
    return output


@contextmanager
def showing_plugin_messages(display: TextIO) -> Iterator[None]:
    """Writes the standard error of all plugins to `display` inside the block, for a process that captures its own."""
    _displays.append(display)
    try:
        yield
    finally:
        _displays.remove(display)


def _pass_on(messages: TextIO) -> str:
    text = messages.read()
    if text:
        echo(text, file=_displays[-1] if _displays else sys.stderr, end="", flush=True)
    return text


def _parse_credentials(location: str, output: bytes, api_version: str) -> PluginCredentials:
    try:
        [document] = read_documents(output)
        response, status = document.value, document.value["status"]
        token, certificate, key = (
            (status.get(field) or "").encode() for field in ("token", "clientCertificateData", "clientKeyData")
        )
    except ValueError, KeyError, TypeError, AttributeError:
        raise KubeconfigError(f"{location} did not print an ExecCredential with a status") from None
    if (response.get("kind") or "ExecCredential", response.get("apiVersion")) != ("ExecCredential", api_version):
        raise KubeconfigError(f"{location} did not print an ExecCredential of {api_version}")
    if bool(certificate) != bool(key) or not (token or certificate):
        raise KubeconfigError(f"{location} printed neither a token nor a certificate together with its key")
    expiry = status.get("expirationTimestamp")
    if expiry is not None:
        try:
            parse_expiry_s(expiry)
        except ValueError, TypeError:
            raise KubeconfigError(f"{location} printed an expirationTimestamp that is not in RFC 3339") from None
    return PluginCredentials(token.decode(), certificate, key, expiry or "")


def parse_expiry_s(expiry: str) -> float:
    """Returns the seconds since 1970. Raises ValueError."""
    time = datetime.fromisoformat(expiry)
    if time.tzinfo is None:
        raise ValueError("the time has no zone")
    return time.timestamp()
