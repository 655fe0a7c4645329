"""The OpenAPI 3.1 document, made from the table of calls and the types that check requests."""

import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

import msgspec

from dfs.gateway.web.api.schemas import Error
from dfs.gateway.web.call import API, Call, Route
from dfs.net.http.connection import Response

Json = dict[str, Any]

_SEGMENT = re.compile(r"\{(\w+)\*?\}")
_REFERENCE = "#/components/schemas/{name}"
_SCHEMES = {
    "token": {"type": "http", "scheme": "bearer"},
    "basic": {"type": "http", "scheme": "basic", "description": "A token as the password."},
}
_BYTES = {"type": "string", "format": "binary"}
_FORM = {"type": "object", "properties": {"file": _BYTES}, "required": ["file"]}
_CONDITIONS = ("If-Match", "If-None-Match", "If-Unmodified-Since")
_OF_DOWNLOADS = (*_CONDITIONS, "Range", "If-Range")
_OF_POSIX = ("path", "to", "name")  # the parameters that the calls by path require
# The request headers of operations, by their ids. A typed client can send only those that it knows.
HEADERS = {
    "get_files_file_id_download": _OF_DOWNLOADS,
    "get_content_path": _OF_DOWNLOADS,
    "get_download": _OF_DOWNLOADS,
    "get_kept_kept_id_download": _OF_DOWNLOADS,
    "put_content_path": _CONDITIONS,
    "put_files_file_id_children_file_name": _CONDITIONS,
    "put_files_file_id_content": _CONDITIONS,
    "post_upload": _CONDITIONS,
    "patch_files_file_id": _CONDITIONS,
    "delete_files_file_id": _CONDITIONS,
    "delete_content_path": _CONDITIONS,
    "post_files_upload_initiate": _CONDITIONS,
    "post_files_upload_upload_id_complete": _CONDITIONS,
}


def route_for(table: Callable[[], Iterable[Route]]) -> Route:
    """Return the route that serves the document of a table."""
    encoded = cache(lambda: msgspec.json.encode(document(table())))

    async def serve(call: Call) -> Response:
        return Response(200, {"Content-Type": "application/json"}, encoded())

    return Route("GET", f"{API}/openapi.json", serve, "This document", Json, is_open=True)


def document(table: Iterable[Route]) -> Json:
    """Return the description of the routes that have a summary."""
    routes = [route for route in table if route.summary]
    used = (kind for one in routes for kind in (one.answer, one.body, *one.query.values()))
    kinds = [kind for kind in dict.fromkeys((Error, *used)) if kind not in (None, bytes)]
    found, components = msgspec.json.schema_components(kinds, ref_template=_REFERENCE)
    schemas, paths = dict(zip(kinds, found, strict=True)), dict[str, Json]()
    for route in routes:
        path = paths.setdefault(_SEGMENT.sub(r"{\1}", route.path), {})
        path.setdefault(route.method.lower(), _operation(route, schemas))
    return {
        "openapi": "3.1.0",
        "info": {"title": "dfs", "version": "1"},
        "paths": paths,
        "components": {"schemas": components, "securitySchemes": _SCHEMES},
    }


def _id_of(route: Route) -> str:
    return "_".join([route.method.lower(), *re.findall(r"[a-z_]+", route.path.removeprefix(API))])


def _operation(route: Route, schemas: dict[Any, Json]) -> Json:
    found: Json = {
        "operationId": _id_of(route),
        "summary": route.summary,
        "parameters": _parameters(route, schemas),
        "responses": _responses(route, schemas),
        "security": [] if route.is_open else [{name: []} for name in _SCHEMES],
    }
    if route.body is not None:
        required = route.needs_body and route.body is not bytes
        found["requestBody"] = {"required": required, "content": _content(route.body, schemas)}
    if route.path == "/upload":
        found["requestBody"]["content"]["multipart/form-data"] = {"schema": _FORM}
    return found


def _parameters(route: Route, schemas: dict[Any, Json]) -> list[Json]:
    segment = {"in": "path", "required": True, "schema": {"type": "string", "minLength": 1}}
    required = _OF_POSIX if route.path.startswith(f"{API}/posix/") else ()
    found: list[Json] = [{"name": name, **segment} for name in _SEGMENT.findall(route.path)]
    for name, kind in route.query.items():
        found.append(
            {"name": name, "in": "query", "required": name in required, "schema": schemas[kind]}
        )
    for name in HEADERS.get(_id_of(route), ()):
        found.append({"name": name, "in": "header", "schema": {"type": "string"}})
    return found


def _responses(route: Route, schemas: dict[Any, Json]) -> Json:
    found: Json = {"default": {"description": "Refused", "content": _content(Error, schemas)}}
    if route.answer is None:
        return {"204": {"description": "Done"}} | found
    if HEADERS.get(_id_of(route)) == _OF_DOWNLOADS:
        found["304"] = {"description": "Not modified"}
    is_raw = route.answer is bytes
    content = {"*/*": {"schema": _BYTES}} if is_raw else _content(route.answer, schemas)
    done = {"description": "Done", "content": content}
    return {str(route.status): done, "2XX": done} | found


def _content(kind: Any, schemas: dict[Any, Json]) -> Json:
    if kind is bytes:
        return {"application/octet-stream": {"schema": _BYTES}}
    return {"application/json": {"schema": schemas[kind]}}
