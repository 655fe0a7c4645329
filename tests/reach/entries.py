"""Finds the commands and routes that may take a path, or the id of a file.

Whatever might be one counts: an argument or segment unless its name is known to mean something
else, and a page, a form or a call whose fields are not described.
"""

import re
from collections.abc import Iterator
from functools import partial

import click

from dfs.cli import main
from dfs.gateway.s3.api import routing
from dfs.gateway.web.admin.frame import Page
from dfs.gateway.web.call import API, Route
from dfs.gateway.web.routes import ROUTES

PLACE = re.compile(r"path|dir|folder|home|under|file_id|files|ids|kept_id|volume", re.IGNORECASE)
NO_PLACES = {
    *("name", "names", "id", "id_", "ids", "url", "address", "addresses", "access_key", "who"),
    *("account", "subject", "token", "provider", "digest", "uuid", "index", "start", "end"),
    *("token_id", "session_id", "share_id", "upload_id", "edit_id"),
}


def entries() -> list[str]:
    return [*_commands(main.cli, "dfs"), *_routes(), *_s3_operations()]


def _commands(command: click.Command, name: str) -> Iterator[str]:
    if any(map(_may_be_path, command.params)):
        yield name
    if isinstance(command, click.Group):
        context = click.Context(command)
        for verb in command.list_commands(context):
            yield from _commands(command.get_command(context, verb), f"{name} {verb}")


def _may_be_path(parameter: click.Parameter) -> bool:
    """Parameters of click's own types for paths and files name what is on this machine."""
    if parameter.type is not click.STRING:
        return False
    if isinstance(parameter, click.Argument):
        return parameter.name not in NO_PLACES
    return parameter.metavar != "FILE" and bool(
        PLACE.search(f"{parameter.name} {parameter.metavar}")
    )


def _routes() -> Iterator[str]:
    for route in ROUTES:
        name = f"{route.method} {route.path.removeprefix(f'{API}/')}"
        if route.method == "POST" and (page := _admin_page(route.handler)):
            yield from (f"{name} {action}" for action in page.actions)
        elif _may_name_file(route):
            yield name


def _admin_page(handler: object) -> Page | None:
    while isinstance(handler, partial):
        handler = handler.args[0]
    return handler if isinstance(handler, Page) else None


def _may_name_file(route: Route) -> bool:
    """A route with a summary is in the OpenAPI description, which is made of these fields."""
    if not route.summary or route.path.startswith(f"{API}/sync/"):
        return True
    segments = set(re.findall(r"\{(\w+)", route.path))
    fields = *route.query, *getattr(route.body, "__struct_fields__", ())
    return bool(segments - NO_PLACES) or any(map(PLACE.search, fields))


def _s3_operations() -> Iterator[str]:
    """Those about a whole bucket. The others are about one key, or store a setting."""
    for name, _ in routing._BUCKET.values():
        if not re.fullmatch(r"(Get|Put|Delete)(Bucket\w+|PublicAccessBlock|ObjectLock\w+)", name):
            yield f"S3 {name}"
    yield "S3 DeleteObject"  # a key may be a directory
