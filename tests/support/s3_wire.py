"""Signed S3 requests and their responses, as raw bytes on a connection."""

from dfs.runtime import Stream
from dfs.runtime.network import send_all
from tests.gateway.s3.requests import signed
from tests.gateway.s3.simulated import KEY, SECRET, Program

ADDRESS = "a:9000"  # on the first program's node


async def exchange(
    program: Program, method: str, target: str, data: bytes = b"", url: str = "", **more: str
) -> tuple[bytes, bytes]:
    """Head and body of what comes back for a request. `url` goes before the target."""
    stream = await program.env.network.connect(ADDRESS)
    return await exchange_over(stream, program, method, target, data, url, **more)


async def exchange_over(
    stream: Stream,
    program: Program,
    method: str,
    target: str,
    data: bytes = b"",
    url: str = "",
    **more: str,
) -> tuple[bytes, bytes]:
    """The same over a stream that is there."""
    own = {name.replace("_", "-"): value for name, value in more.items()}
    request = signed(method, target, (KEY, SECRET), program.env.clock.wall_ns() / 1e9, data, own)
    told = request.headers | {"connection": "close", "content-length": str(len(data))}
    lines = [f"{method} {url}{target} HTTP/1.1", *(f"{n}: {value}" for n, value in told.items())]
    await send_all(stream, ["\r\n".join([*lines, "", ""]).encode(), data])
    received, buffer = b"", bytearray(65536)
    while (got := stream.recv_nowait(memoryview(buffer))) != 0:
        if got is None:
            await stream.wait_readable()
        else:
            received += buffer[:got]
    head, _, body = received.partition(b"\r\n\r\n")
    return head, body
