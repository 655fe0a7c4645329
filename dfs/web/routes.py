"""The table of all calls and pages, and the route that a request takes."""

from __future__ import annotations

import re
from collections.abc import Iterable
from urllib.parse import unquote

from dfs.http.connection import Request
from dfs.web import assets
from dfs.web.api import (
    access,
    content,
    files,
    jobs,
    openapi,
    people,
    previews,
    search,
    shares,
    short,
    sync,
    trash,
    uploads,
)
from dfs.web.call import Route
from dfs.web.errors import WebError
from dfs.web.pages import account, links, login

# The first route that fits is taken.
ROUTES: tuple[Route, ...] = (
    # -- uploads
    *uploads.ROUTES,
    # -- files
    *files.ROUTES,
    *content.ROUTES,
    *short.ROUTES,
    openapi.route_for(lambda: ROUTES),
    # -- people
    *people.ROUTES,
    *access.ROUTES,
    *login.ROUTES,
    *account.ROUTES,
    # -- shares and links
    *shares.ROUTES,
    *links.ROUTES,
    *sync.ROUTES,
    *search.ROUTES,
    *previews.ROUTES,
    # -- jobs, trash, search, news
    *jobs.ROUTES,
    *trash.ROUTES,
    # -- the page of files
    *assets.ROUTES,
)


class Router:
    """Finds routes."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self._routes = [(_pattern(route.path), route) for route in routes]

    def find(self, request: Request) -> tuple[Route, dict[str, str]]:
        """Return the request's route, and the segments that it names. Raises 404 or 405."""
        path, allowed = request.raw_path, dict[str, None]()
        method = "GET" if request.method == "HEAD" else request.method
        for pattern, route in self._routes:
            found = pattern.fullmatch(path)
            if found is not None and route.method == method:
                segments = found.groupdict().items()
                return route, {name: unquote(at, errors="surrogateescape") for name, at in segments}
            if found is not None:
                allowed[route.method] = None
        if not allowed:
            raise WebError(404, "not_found", "There is no such page.", "Check the address.")
        allow = ", ".join(allowed)
        text = f"This address does not take {request.method}."
        raise WebError(405, "method", text, f"Use {allow}.", headers={"Allow": allow})


def _pattern(path: str) -> re.Pattern[str]:
    rests = re.sub(r"\{(\w+)\*\}", r"(?P<\1>.*)", path.replace(".", r"\."))
    return re.compile(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", rests))
