"""The gateway with a certificate: objects larger than anything that TLS or the network holds."""

from pathlib import Path

import trio

from dfs.gateway.s3.server import Server
from dfs.net.http.tls import Certificate
from dfs.net.rpc.tls_contexts import Encryption, _make_certificate
from dfs.runtime.tls import TlsStream
from tests.gateway.s3.simulated import BUCKET, Program, run
from tests.support.s3_wire import ADDRESS, exchange_over

SIZE = 5 << 20


def test_objects_go_both_ways_over_tls(tmp_path: Path) -> None:
    both = tmp_path / "both.pem"
    both.write_bytes(_make_certificate()[1])

    async def scenario(one: Program, _: Program) -> None:
        data = one.env.random.token(SIZE)
        async with trio.open_nursery() as nursery:
            server = Server(one.env, one.gateway, Certificate(str(both), str(both)))
            await nursery.start(server.run, ADDRESS)
            for method, sent, wanted in (("PUT", data, b""), ("GET", b"", data)):
                stream = TlsStream(
                    await one.env.network.connect(ADDRESS), Encryption().dialling, accepts=False
                )
                await stream.begin()
                head, body = await exchange_over(stream, one, method, f"/{BUCKET}/key", sent)
                assert head.startswith(b"HTTP/1.1 200 ")
                assert body == wanted
            nursery.cancel_scope.cancel()

    run(tmp_path, scenario)
