"""The HTTP server of the S3 gateway."""

import logging

from dfs.errors import Refusal
from dfs.gateway.s3 import http, xml
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.gateway import Gateway
from dfs.net.http import server
from dfs.net.http.connection import Request, Response
from dfs.net.http.proxies import Proxies
from dfs.net.http.server import CONNECTIONS_MAX
from dfs.net.http.tls import Certificate
from dfs.runtime import Env


class Server(server.Server):
    """Passes the requests of one address to a gateway."""

    connection = http.Connection
    access_log = logging.getLogger("dfs.s3.server")  # configurations of logging name it

    def __init__(
        self,
        env: Env,
        gateway: Gateway,
        certificate: Certificate | None = None,
        connections_max: int = CONNECTIONS_MAX,
        proxies: Proxies | None = None,
    ) -> None:
        super().__init__(env, certificate, connections_max, proxies)
        self._gateway = gateway

    async def _answer(self, request: Request) -> Response:
        return await self._gateway.answer(request)

    def _refused(self, error: Refusal) -> Response:
        document = {"Code": error.code, "Message": error.message}
        status = S3Error(error.code, error.message).status
        return Response(status, {}, xml.write("Error", document, namespace=False))

    def _note(self, about: str, sent_bytes: int, id_: str) -> None:
        self._gateway.meter.sent_bytes += sent_bytes
        super()._note(about, sent_bytes, id_)
