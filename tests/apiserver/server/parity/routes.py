"""Probes the routing table: which methods a server serves on which paths of a resource.

The requests change nothing: they name an object that does not exist, and their bodies and selectors are invalid.
In testdata/routes.txt, resources with the same routes share one table. A cell has "+" if the request reaches a handler, and
otherwise the status code.
"""

from __future__ import annotations

from apiserver.objects.kinds.builtin import BUILTIN
from tests.apiserver.server.parity.api import NAMESPACE, TESTDATA, Api, group_path, load_crds

RECORDED = TESTDATA / "routes.txt"
METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
_NAME = "missing"

Routes = dict[str, str]
"""{path with placeholders: one cell for each of METHODS}"""


def resources() -> dict[str, list[str]]:
    """The subresources of each built-in and custom resource, by names such as "apps/v1/deployments"."""
    found = {f"{each.api_version}/{each.plural}": [sub.name for sub in each.subresources] for each in BUILTIN}
    for spec in (crd["spec"] for crd in load_crds()):
        found[f"{spec['group']}/v1/{spec['names']['plural']}"] = list(spec["versions"][0].get("subresources", ()))
    return found


def _paths(subresources: list[str]) -> list[str]:
    tails = ["", "/NAME", *(f"/NAME/{name}" for name in sorted({*subresources, "status", "scale"}))]
    tails += [f"/NAME/{name}/more" for name in subresources if name in ("status", "proxy")]
    scopes = ("PLURAL", "namespaces/NS/PLURAL")
    watches = [f"watch/{scope}{tail}" for scope in scopes for tail in ("", "/NAME", "/NAME/status")]
    return [scope + tail for scope in scopes for tail in tails] + watches


async def probe(api: Api, resource: str, subresources: list[str]) -> Routes:
    api_version, _, plural = resource.rpartition("/")
    routes = {}
    for template in _paths(subresources):
        path = template.replace("PLURAL", plural).replace("NAME", _NAME).replace("NS", NAMESPACE)
        cells = {method: await _cell(api, method, f"{group_path(api_version)}/{path}") for method in METHODS}
        if (cells["GET"], cells["HEAD"]) == ("+", "404"):  # without a body, a missing object looks like a missing path
            cells["HEAD"] = "+"
        routes[template] = " ".join(cells.values())
    return routes


async def _cell(api: Api, method: str, path: str) -> str:
    body = None if method in ("GET", "HEAD", "OPTIONS") else "not an object"
    code, status = await api.call(method, path, body, labelSelector="(", resourceVersion="invalid")
    is_object_missing = (status.get("details") or {}).get("name") == _NAME
    return str(code) if code in (404, 405) and not is_object_missing else "+"


def save(tables: dict[str, Routes], version: str) -> None:
    sharing: dict[str, list[str]] = {}
    for resource, routes in sorted(tables.items()):
        rows = "".join(f"  {path:48}{_columns(cells.split())}\n" for path, cells in routes.items())
        sharing.setdefault(rows, []).append(resource)
    header = f"# Recorded from kube-apiserver {version}. See routes.py.\n#{'':49}{_columns(METHODS)}\n"
    RECORDED.write_text(header + "".join("\n" + "\n".join(names) + "\n" + rows for rows, names in sharing.items()))


def _columns(cells: list[str] | tuple[str, ...]) -> str:
    return "".join(f"{cell:7}" for cell in cells).rstrip()


def load() -> dict[str, Routes]:
    tables = {}
    for block in RECORDED.read_text().split("\n\n")[1:]:
        lines = block.splitlines()
        rows = [line.split() for line in lines if line.startswith(" ")]
        routes = {path: " ".join(cells) for path, *cells in rows}
        tables |= {line: routes for line in lines if not line.startswith(" ")}
    return tables
