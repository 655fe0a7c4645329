"""What S3 adds to HTTP: its errors, and keep-alive responses during long operations."""

from contextlib import suppress

import h11

from dfs.gateway.s3 import xml
from dfs.gateway.s3.errors import S3Error
from dfs.net.http import connection
from dfs.net.http.connection import (
    Request,
    Response,
    chunk,
    head_of,
)

STILL_S = 10.0  # seconds without an answer, after which keep-alive bytes are sent


class Connection(connection.Connection):
    """The connection of a client that speaks S3."""

    refusal = S3Error
    _request: Request | None = None
    _is_begun = False  # the head of the answer is sent
    _spoke_s = 0.0

    def _requested(
        self,
        method: str,
        target: str,
        headers: dict[str, str],
        reader: h11.Connection | None,
        *,
        is_new: bool = True,
    ) -> Request:
        request = self._request = super()._requested(method, target, headers, reader, is_new=is_new)
        request.still, self._spoke_s = self.still, self.env.clock.monotonic()
        return request

    async def still(self) -> None:
        """Have the client wait for a long operation, as Amazon does.

        The answer begins, and continues with white space. So it has to be a document with the
        status 200, even if the document reports an error.
        """
        now_s = self.env.clock.monotonic()
        if now_s < self._spoke_s + STILL_S or not self.takes_chunks:
            return
        self._spoke_s = now_s
        # The client has left; the work goes on, since the client will ask again.
        with suppress(OSError):
            if not self._is_begun:
                self._is_begun = True
                await self.send(self._early_head(), chunk(xml.DECLARATION))
            await self.send(chunk(b" "))

    def _early_head(self) -> bytes:
        headers = {"Content-Type": "application/xml", "Transfer-Encoding": "chunked"}
        if self._request is not None:
            headers |= {"x-amz-request-id": self._request.id} | self._request.for_pages
        return head_of(Response(200, headers), None, keeps=self._keeps)

    async def answer(self, response: Response) -> None:
        """Send an answer, or the rest of one that is begun. Raises OSError."""
        self._request = None  # an idle connection holds nothing of it
        if not self._is_begun:
            await super().answer(response)
            return
        self._is_begun = False  # the next request may be refused before it is read
        if self.body is not None and not self.body.can_finish:
            self._keeps = False
        body = response.body.removeprefix(xml.DECLARATION)
        await self.send(chunk(body), chunk(b""))
        response.sent_bytes = len(body)
