"""A stream that is encrypted with TLS and sent through another stream. It uses Python's `ssl`.

It keeps the contract of `Stream`, so code for sockets works with it, too:

- `recv_nowait` returns less than requested only when no more data has arrived. TLS itself returns
  at most 16 KiB at a time, but readers treat a short receive as an empty socket.
- When all bytes are reported as sent, the stream below has all of them. TLS encrypts whole records,
  and the stream below may accept only part of one. Then the last byte is reported as not sent,
  though it is encrypted already. The caller sends it again, which also sends the rest of the
  record. So no data remains inside this stream for ever. A caller that has begun to send bytes must
  continue with the same bytes, as on any stream.

Python cannot renew the keys of a connection. `carried_bytes` says when the connection should be
replaced.

HTTP and the simulator use this stream. RPC between real processes uses its compiled twin,
`dfs.runtime.real.tls`, if that is built.
"""

import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

import trio

from dfs.runtime.network import Buffer, Stream, send_all

RECORD_BYTES = 16 << 10  # the largest payload of a TLS record
_PORTION_BYTES = 128 << 10  # encrypted before the next send on the stream below
_RECEIVE_MIN_BYTES = 16 << 10  # received at a time from the stream below; grows with use
_RECEIVE_MAX_BYTES = 256 << 10
# The memory of a stream with the smallest buffers, and how much more it takes with the largest.
STREAM_BYTES, GROWTH_BYTES = 160 << 10, 896 << 10


class TlsStream:
    """A `Stream` through another stream, which it owns. Call `begin` first.

    `may_grow` is asked before the buffers become larger than one record. `host` is the name that
    the certificate of a server must have, if the context checks names.
    """

    def __init__(
        self,
        stream: Stream,
        context: ssl.SSLContext,
        *,
        accepts: bool,
        may_grow: Callable[[], bool] = lambda: True,
        host: str | None = None,
    ) -> None:
        self.stream, self._may_grow = stream, may_grow
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, accepts, host)
        self._received = memoryview(bytearray(_RECEIVE_MIN_BYTES))
        self._is_dry = False  # the last receive emptied the stream
        self._is_full = False  # the last reader's buffer was filled, so there may be more data
        self._end: OSError | None = None  # why the stream below has ended; errno 0: in order
        self._is_notified = False  # the peer has ended it by TLS, and may wait for the same
        self._waiting = memoryview(b"")  # encrypted, and not accepted yet by the stream below
        self._owes_byte = False  # the last byte of `_waiting` was not reported as sent
        self._sent_bytes = self._received_bytes = 0

    @property
    def peer(self) -> str:
        return self.stream.peer

    @property
    def is_loopback(self) -> bool:
        return self.stream.is_loopback

    @property
    def version(self) -> str:
        """The version of TLS: 1.2 or 1.3."""
        return (self._tls.version() or "").removeprefix("TLSv")

    @property
    def carried_bytes(self) -> int:
        """The bytes sent under one key: the larger number of both directions."""
        return max(self._sent_bytes, self._received_bytes)

    def peer_certificate(self) -> bytes:
        """The peer's certificate (DER); b"" if it has none."""
        return self._tls.getpeercert(binary_form=True) or b""

    async def begin(self) -> None:
        """Do the TLS handshake. Raises OSError, also when the peer does not use TLS."""
        while True:
            try:
                self._tls.do_handshake()
                await send_all(self.stream, [self._outgoing.read()])
                return
            except ssl.SSLWantReadError:
                await send_all(self.stream, [self._outgoing.read()])
                await self._more()
            except ssl.SSLError:
                self.stream.send_nowait([self._outgoing.read()])  # the alert that says why
                raise

    async def _more(self) -> None:
        while not self._fetch():
            if self._end is not None:
                raise OSError("the connection ended before keys were agreed on")
            await self.stream.wait_readable()

    # -- sending

    def send_nowait(self, buffers: Sequence[Buffer]) -> int:
        sent = 0
        if self._owes_byte:
            if not self._push():
                return 0
            self._owes_byte, sent = False, 1
        for portion in _portions(buffers, sent, self._may_grow):
            self._encrypt(portion)
            sent += len(portion)
            if not self._push():
                self._owes_byte = True
                return sent - 1
        return sent

    def _encrypt(self, portion: memoryview) -> None:
        self._sent_bytes += len(portion)
        while portion:
            portion = portion[self._tls.write(portion) :]

    def _push(self) -> bool:
        """Send the encrypted data on the stream below. Returns whether all of it was accepted."""
        self._waiting = self._waiting or memoryview(self._outgoing.read())
        while self._waiting:
            taken = self.stream.send_nowait([self._waiting])
            if not taken:
                return False
            self._waiting = self._waiting[taken:]
        return True

    async def wait_writable(self) -> None:
        await self.stream.wait_writable()

    # -- receiving

    def recv_nowait(self, buffer: memoryview) -> int | None:
        filled = self._decrypt(buffer)
        while filled < len(buffer) and self._fetch():
            filled += self._decrypt(buffer[filled:])
        self._is_full = filled == len(buffer)
        self._received_bytes += filled
        if filled or self._end is None:
            return filled or None
        if self._end.errno:
            raise self._end
        return 0

    def _decrypt(self, buffer: memoryview) -> int:
        """Decrypt received data into the buffer. Returns the number of bytes."""
        filled = 0
        try:
            while filled < len(buffer):
                # With a buffer, `read` returns the number of bytes.
                got = int(self._tls.read(len(buffer) - filled, buffer[filled:]))
                if not got:  # how CPython reports the peer's close_notify
                    raise ssl.SSLZeroReturnError
                filled += got
        except ssl.SSLWantReadError:
            return filled
        except ssl.SSLZeroReturnError:  # the peer has ended the stream
            self._end, self._is_notified = OSError(), True
        return filled

    def _fetch(self) -> bool:
        """Receive data from the stream below. Returns whether there was any."""
        if self._is_dry or self._end is not None:
            self._is_dry = False
            return False
        try:
            got = self.stream.recv_nowait(self._received)
        except OSError as error:  # data received earlier is returned first
            self._end = error
            return False
        if got is None:
            return False
        if not got:
            self._end = OSError()
            return False
        self._incoming.write(self._received[:got])
        self._is_dry = got < len(self._received)
        if not self._is_dry and got < _RECEIVE_MAX_BYTES and self._may_grow():
            self._received = memoryview(bytearray(4 * got))
        return True

    async def wait_readable(self) -> None:
        if self._is_full or self._end is not None:
            await trio.lowlevel.checkpoint()
        else:
            await self.stream.wait_readable()

    def close(self) -> None:
        if self._is_notified and not self._waiting:
            self._is_notified = False
            with suppress(OSError):
                self._tls.unwrap()
            with suppress(OSError):
                self._push()
        self.stream.close()


def _portions(
    buffers: Sequence[Buffer], skipped: int, may_grow: Callable[[], bool]
) -> Iterator[memoryview]:
    """Yield the buffers without the `skipped` first bytes, in portions. Small ones are joined."""
    size_bytes = RECORD_BYTES
    if sum(map(len, buffers)) <= RECORD_BYTES:
        buffers = [b"".join(buffers)]
    elif may_grow():
        size_bytes = _PORTION_BYTES
    for buffer in buffers:
        view = memoryview(buffer)[skipped:]
        skipped = max(0, skipped - len(buffer))
        while view:
            yield view[:size_bytes]
            view = view[size_bytes:]
