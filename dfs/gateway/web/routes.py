"""The table of all calls and pages, and the route that a request takes."""

import re
from collections.abc import Iterable
from typing import get_origin
from urllib.parse import unquote, unquote_plus

from dfs.gateway.web import assets
from dfs.gateway.web.admin import access, cluster, storage, tenants, trail, usage
from dfs.gateway.web.admin import people as managing
from dfs.gateway.web.api import (
    comments,
    content,
    credentials,
    exact_search,
    files,
    jobs,
    marks,
    notices,
    openapi,
    people,
    posix,
    previews,
    rewinding,
    s3_keys,
    search,
    shares,
    shortcuts,
    sizes,
    start,
    sync,
    trash,
    uploads,
)
from dfs.gateway.web.call import Route
from dfs.gateway.web.dav import methods as dav
from dfs.gateway.web.editing import calls as editing
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.pages import account, links, login, provider_login
from dfs.gateway.web.sync import batches, confirmations, contents, erasures, following
from dfs.net.http.connection import Request

# The first route that fits is taken.
ROUTES: tuple[Route, ...] = (
    # -- uploads
    *uploads.ROUTES,
    # -- files
    *files.ROUTES,
    *content.ROUTES,
    *shortcuts.ROUTES,
    *posix.ROUTES,
    openapi.route_for(lambda: ROUTES),
    # -- people
    *people.ROUTES,
    *credentials.ROUTES,
    *s3_keys.ROUTES,
    *login.ROUTES,
    *provider_login.ROUTES,
    *account.ROUTES,
    # -- shares and links
    *shares.ROUTES,
    *links.ROUTES,
    *sync.ROUTES,
    *following.ROUTES,
    *contents.ROUTES,
    *batches.ROUTES,
    *confirmations.ROUTES,
    *erasures.ROUTES,
    *search.ROUTES,
    *exact_search.ROUTES,
    *previews.ROUTES,
    *sizes.ROUTES,
    *comments.ROUTES,
    *notices.ROUTES,
    *marks.ROUTES,
    *start.ROUTES,
    *editing.ROUTES,
    # -- jobs, trash, search, news
    *jobs.ROUTES,
    *trash.ROUTES,
    *rewinding.ROUTES,
    *dav.ROUTES,
    # -- administrators
    *(
        route
        for one in (cluster, tenants, usage, managing, storage, access)
        for page in one.PAGES
        for route in page.routes()
    ),
    *trail.ROUTES,
    # -- the page of files
    *assets.ROUTES,
)


class Router:
    """Finds routes."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self._routes = [(_pattern(route.path), route) for route in routes]
        self._fixed: dict[tuple[str, str], Route] = {}  # those without segments that were found

    def find(self, request: Request) -> tuple[Route, dict[str, str]]:
        """Return the request's route, and the segments that it names. Raises 400, 404, 405."""
        path, allowed = request.raw_path, dict[str, list[str]]()
        method = "GET" if request.method == "HEAD" else request.method
        if (known := self._fixed.get((method, path))) is not None:
            _check_query(known, request)
            return known, {}
        for pattern, route in self._routes:
            found = pattern.fullmatch(path)
            if found is not None and route.method == method:
                _check_query(route, request)
                if not (segments := found.groupdict().items()):
                    self._fixed[method, path] = route
                return route, {name: unquote(at, errors="surrogateescape") for name, at in segments}
            if found is not None:
                allowed.setdefault(route.path, []).append(route.method)
        if not allowed:
            raise WebError(404, "not_found", "There is no such page.", "Check the address.")
        allow = ", ".join(next(iter(allowed.values())))  # of the first path that fits
        text = f"This address does not take {request.method}."
        raise WebError(405, "method", text, f"Use {allow}.", headers={"Allow": allow})


def _check_query(route: Route, request: Request) -> None:
    """Pages take any parameter. So does REST, if it is `_`, which programs add against caches."""
    if not request.raw_query:
        return
    names = [unquote_plus(pair.partition("=")[0]) for pair in request.raw_query.split("&")]
    for name in names if route.summary else ():
        if name not in ("", "_", *route.query):
            remedy = f"Use {', '.join(route.query)}." if route.query else "This call takes none."
            raise invalid(f"There is no parameter {name[:40]!r}.", remedy)
    for name, kind in route.query.items():
        if names.count(name) > 1 and get_origin(kind) is not list:
            raise invalid(f"The parameter {name} is given more than once.", "Give it once.")


def _pattern(path: str) -> re.Pattern[str]:
    rests = re.sub(r"\{(\w+)\*\}", r"(?P<\1>.*)", path.replace(".", r"\."))
    return re.compile(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", rests))
