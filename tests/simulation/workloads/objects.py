"""Objects of one bucket, through a gateway in each client: put, read, removed and listed by all.

Each key is a register (`registers`): a read sees the last complete write, whichever gateway took
it, and an object is never a mixture. A listing tells every key that was there throughout, and none
that was not. What a gateway answered is durable; one that died may have left an upload, but no half
object under its name.
"""

import dataclasses
import random
from collections import defaultdict
from contextlib import aclosing
from email.utils import parsedate_to_datetime

import trio

from dfs.client import Client
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.gateway import Gateway
from dfs.net.http.connection import Response
from tests.gateway.s3.requests import signed
from tests.simulation import registers
from tests.simulation.history import Op
from tests.simulation.stage import Stage
from tests.simulation.workloads.common import pace

PER_SECOND = 4.0
PROGRAMS = 2  # of each gateway
KEY, SECRET, BUCKET = "SIMULATEDSIMULATED", "secret", "bucket"
NAMES = ("a", "b/x", "b/y", "b-c", "d/e/f")
SIZES = (1, 100, 5_000)  # repetitions of the value
PUT, READ, LIST = "put object", "get object", "list objects"
ABSENT, THERE = b"", b"there"
UNKNOWN = 500  # from this status on nobody knows what became of a request


class Objects:
    """The workload; see the module."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._written = 0

    async def prepare(self, client: Client) -> None:
        gateway = Gateway(client.shared.env, client)
        await gateway.parts.keys.create(Key(SECRET, 7, 7), User("program"), KEY)
        response = await self._ask(gateway, "PUT", f"/{BUCKET}")
        assert response.status == 200, response.body

    async def work(self, name: str, life: int, client: Client) -> None:
        gateway = Gateway(client.shared.env, client)
        async with trio.open_nursery() as nursery:
            for number in range(PROGRAMS):
                chance = self._stage.chance(f"objects/{name}/{life}/{number}")
                nursery.start_soon(self._run, f"{name}.{number}", gateway, chance)

    async def check(self, observer: Client) -> None:
        gateway = Gateway(observer.shared.env, observer)
        for key in NAMES:
            await self._read("observer", gateway, key)
        await self._list("observer", gateway)
        history = self._stage.history
        writes, reads = defaultdict[str, list[Op]](list), defaultdict[str, list[Op]](list)
        for op in history.of(PUT):
            writes[op.arguments[0]].append(op)
        for op in history.of(READ):
            reads[op.arguments[0]].append(op)
        for key in NAMES:
            self._judge("reads see the last object", key, writes[key], reads[key])
            known = [
                dataclasses.replace(op, arguments=(key, op.arguments[-1] and THERE))
                for op in writes[key]
            ]
            listed = [
                dataclasses.replace(op, answer=THERE if key in op.answer else ABSENT)
                for op in history.of(LIST)
                if not op.is_open
            ]
            self._judge("listings tell what is there", key, known, listed)

    def _judge(self, what: str, key: str, writes: list[Op], reads: list[Op]) -> None:
        self._stage.reach[f"checked.{what}"] += len(reads)
        for misread in registers.misreads(writes, reads, ABSENT):
            around = [misread.read, *filter(None, (misread.write, misread.replaced_by))]
            text = f"object {key}: {misread.read}, though {misread.replaced_by} was before"
            self._stage.broken(what, text, around)

    # -- a program

    async def _run(self, who: str, gateway: Gateway, chance: random.Random) -> None:
        while self._stage.now_s() < self._stage.until_s:
            key, what = chance.choice(NAMES), chance.random()
            if what < 0.35:
                await self._put(who, gateway, key, chance)
            elif what < 0.5:
                await self._write(who, gateway, "DELETE", key, ABSENT)
            elif what < 0.6:
                await self._list(who, gateway)
            else:
                await self._read(who, gateway, key)
            await pace(self._stage, chance, PER_SECOND)

    async def _put(self, who: str, gateway: Gateway, key: str, chance: random.Random) -> None:
        self._written += 1
        await self._write(who, gateway, "PUT", key, b"%-16d" % self._written, chance.choice(SIZES))

    async def _write(
        self, who: str, gateway: Gateway, method: str, key: str, value: bytes, times: int = 0
    ) -> None:
        op = self._stage.history.begin(who, PUT, key, value)
        response = await self._ask(gateway, method, f"/{BUCKET}/{key}", value * times)
        if response.status < UNKNOWN:
            self._expect(op, response, (200, 204))
            self._stage.history.end(op)

    async def _read(self, who: str, gateway: Gateway, key: str) -> None:
        op = self._stage.history.begin(who, READ, key)
        response = await self._ask(gateway, "GET", f"/{BUCKET}/{key}")
        if response.status >= UNKNOWN:
            return
        self._expect(op, response, (200, 404))
        value = ABSENT
        if response.status == 200:
            data = response.body  # where it is small
            if response.pieces is not None:
                async with aclosing(response.pieces) as pieces:
                    data = b"".join([bytes(piece) async for piece in pieces])
            value = data[:16]
            if len(data) != response.length_bytes or value * (len(data) // 16) != data:
                self._stage.broken("objects are whole", f"{who} reads a mixture: {op}", [op])
        self._stage.history.end(op, value)

    async def _list(self, who: str, gateway: Gateway) -> None:
        op = self._stage.history.begin(who, LIST, BUCKET)
        response = await self._ask(gateway, "GET", f"/{BUCKET}?list-type=2")
        if response.status >= UNKNOWN:
            return
        self._expect(op, response, (200,))
        found = xml.items(xml.read(response.body, "ListBucketResult").get("Contents"))
        self._stage.history.end(op, [one["Key"] for one in found])

    async def _ask(self, gateway: Gateway, method: str, target: str, data: bytes = b"") -> Response:
        """Where the gateway's clock is far off, its own time is taken, as SDKs do."""
        now_s = self._stage.world.clock.wall_ns() / 1e9
        response = await gateway.answer(signed(method, target, (KEY, SECRET), now_s, data))
        if response.status == 403 and b"RequestTimeTooSkewed" in response.body:
            now_s = parsedate_to_datetime(response.headers["Date"]).timestamp()
            response = await gateway.answer(signed(method, target, (KEY, SECRET), now_s, data))
        return response

    def _expect(self, op: Op, response: Response, statuses: tuple[int, ...]) -> None:
        self._stage.reach[f"objects.{response.status}"] += 1
        if response.status not in statuses:
            text = f"{op}: {response.status} {response.body.decode()[:300]}"
            self._stage.broken("no error reaches a client", text, [op])
