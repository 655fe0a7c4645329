"""Answers one request: finds its route and its principal, calls the handler, adds the headers.

Every answer has the headers of `ALWAYS`, and a policy that lets nothing run unless its handler has
chosen another one.
"""

import logging
from email.utils import formatdate

from dfs.client import Client, origin
from dfs.client.shards.isolation import one_request
from dfs.errors import Failure, Refusal
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.common.metrics import Meter
from dfs.gateway.common.mirror import must_be_current, must_be_source, unless_behind
from dfs.gateway.common.revocation import TransferGuard
from dfs.gateway.web import authentication, errors
from dfs.gateway.web.api.schemas import Error
from dfs.gateway.web.call import API, Call, Route, access_log, json_response
from dfs.gateway.web.dav import methods as dav
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.pages import render
from dfs.gateway.web.parts import Parts
from dfs.gateway.web.routes import ROUTES, Router
from dfs.net.http import server
from dfs.net.http.connection import Request, Response
from dfs.net.http.proxies import Proxies
from dfs.net.http.tls import Certificate
from dfs.runtime import Env

log = logging.getLogger(__name__)

METRICS = "dfs_web"
ALWAYS = {
    "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'; sandbox",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "private, no-cache",
}
# Pages of other sites may use tokens. With `*` a browser sends no cookie.
FOR_TOKENS = {"Access-Control-Allow-Origin": "*", "Access-Control-Expose-Headers": "*"}
PREFLIGHT = FOR_TOKENS | {
    "Access-Control-Allow-Methods": ", ".join(("POST", "PATCH", *dav.ALLOWED)),
    "Access-Control-Allow-Headers": "Authorization, *",
    "Access-Control-Max-Age": "7200",
}


class Gateway:
    """The answers of one process."""

    def __init__(
        self, env: Env, client: Client, machine: Machine | None = None, url: str = ""
    ) -> None:
        self._env, self._client, self._router = env, client, Router(ROUTES)
        self.parts = Parts(env, client, machine, url)
        self.meter = Meter(METRICS)

    async def answer(self, request: Request) -> Response:
        """Return the answer. Raises only OSError, if the client has left."""
        with one_request():
            return await self._recorded(request)

    async def _recorded(self, request: Request) -> Response:
        if (person := self.parts.events.origin_of(request.address)) is None:
            return await self._respond(request)
        with origin.working_for(person):
            response = await self._respond(request)
            has_tried = response.status == 401 and "authorization" in request.headers
            if (has_tried or response.status in (403, 423)) and not person.events:
                names_file = request.raw_path.startswith(("/dav/", "/api/v1/content/"))
                what = f"{request.method} {request.raw_path}" if names_file else request.operation
                origin.note("refused", detail=f"{response.status} {what}")
        await self.parts.events.send(person)
        return response

    async def _respond(self, request: Request) -> Response:
        base = self.parts.base
        if base and (request.raw_path == base or request.target.startswith(f"{base}/")):
            request.move_to("/" + request.target.removeprefix(base).removeprefix("/"))
        try:
            response = await self._answer(request)
        except Refusal as refusal:
            response = self._refused(request, errors.of_refusal(refusal))
        except Failure as failure:
            if errors.is_for_the_log(failure):
                log.warning("%s: %s: %s", self._env.name, request.operation, failure.message)
            response = self._refused(request, errors.of_failure(failure))
        except OSError:
            raise
        except Exception:  # a bug in one answer must not end the others
            log.exception("%s: answering %s", self._env.name, request.operation)
            response = self._refused(request, errors.internal())
        if base and response.headers.get("Location", "").startswith("/"):
            response.headers["Location"] = base + response.headers["Location"]
        shared = FOR_TOKENS if authentication.secret_of(request) is not None else {}
        response.headers = ALWAYS | shared | response.headers
        return response

    def _refused(self, request: Request, error: WebError) -> Response:
        """A person who has opened an address gets a page, and a program JSON."""
        is_page = "text/html" in request.headers.get("accept", "")
        if not is_page or request.raw_path.startswith((API, "/dav")):
            return refused(error)
        page = render("error.html", error.status, base=self.parts.base, error=error)
        page.headers |= error.headers
        return page

    async def _answer(self, request: Request) -> Response:
        if request.method == "OPTIONS" and "access-control-request-method" in request.headers:
            return Response(204, PREFLIGHT)
        route, segments = self._router.find(request)
        request.operation = f"{route.method} {route.path}"
        must_be_current(self._client)
        if route.path.startswith(f"{API}/sync/"):
            must_be_source(self._client)
        principal = await authentication.principal_of(self.parts, request)
        if principal is not None:
            request.who = str(principal.account.uid)
            origin.identify(principal.account.uid)
            if principal.token_name:
                origin.identify_device(principal.token_name)
        elif not route.is_open:
            raise authentication.unknown()
        call = Call(self.parts, request, segments, principal)
        if principal is not None and _is_rate_limited(route):
            limiter = self.parts.rate_limiter
            await limiter.admit(await limiter.limits_of(principal.account.uid), call.pace)
        call.pace.apply_to_request(request)
        guard = TransferGuard(self._env, call.is_still_allowed)
        guard.guard_request(request)
        answer = await unless_behind(self._client, route.handler(call))
        if isinstance(answer, Response):
            answer = call.pace.apply_to_response(answer)
            return guard.guard_response(answer) if route.is_guarded else answer
        return Response(204) if answer is None else json_response(answer, route.status)


def _is_rate_limited(route: Route) -> bool:
    """Pages are not, so that an account at its limit can still end its tokens and sessions."""
    return not route.is_open or route.path.startswith((API, "/dav"))


def refused(error: WebError) -> Response:
    """Return the response for an error."""
    body = Error(error.code, error.message, error.help, error.file_id)
    return json_response(body, error.status, **error.headers)


class Server(server.Server):
    """Passes the requests of one address to a gateway."""

    access_log = access_log

    def __init__(
        self,
        env: Env,
        gateway: Gateway,
        certificate: Certificate | None = None,
        proxies: Proxies | None = None,
    ) -> None:
        super().__init__(env, certificate, proxies=proxies)
        self._gateway = gateway
        self._dated = -1, ""  # a second, and its text

    async def _answer(self, request: Request) -> Response:
        began_s = self._env.clock.monotonic()
        response = await self._gateway.answer(request)
        response.headers |= self._date()
        took_s = self._env.clock.monotonic() - began_s
        route = " ".join(request.operation.split(" ", 2)[:2])  # names of files follow, for the log
        self._gateway.meter.answered(route, response.status, took_s)
        return response

    def _date(self) -> dict[str, str]:
        if (now_s := self._env.clock.wall_ns() // 10**9) != self._dated[0]:
            self._dated = now_s, formatdate(now_s, usegmt=True)
        return {"Date": self._dated[1]}

    def _note(self, about: str, sent_bytes: int, id_: str) -> None:
        self._gateway.meter.sent_bytes += sent_bytes
        super()._note(about, sent_bytes, id_)

    def _refused(self, error: Refusal) -> Response:
        response = refused(errors.of_refusal(error))
        response.headers = ALWAYS | self._date() | response.headers
        return response

    def _about(self, request: Request) -> str:
        """The route, and not the path: that may contain the secret of a link."""
        return f"{request.who} {request.operation}"
