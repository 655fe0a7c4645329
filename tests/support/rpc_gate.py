"""RPC handlers that block until the test releases them."""

from collections.abc import Awaitable, Callable

import trio
import trio.testing

from dfs.net.rpc import Request
from tests.rpc.stage import Told


class Gate:
    """Handlers that wait until the test lets them go, one by one."""

    def __init__(self) -> None:
        self.begun: list[int] = []
        self.cancelled: list[int] = []
        self.change = trio.Event()
        self._open: dict[int, trio.Event] = {}

    def handler(self, request: Request) -> Awaitable[Told]:
        number = request.message.number
        self.begun.append(number)
        self._changed()
        return self._wait(number)

    def open(self, *numbers: int) -> None:
        for number in numbers:
            self._event(number).set()

    async def until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self.change.wait()

    async def _wait(self, number: int) -> Told:
        try:
            await self._event(number).wait()
        except trio.Cancelled:
            self.cancelled.append(number)
            self._changed()
            raise
        return Told(number)

    def _event(self, number: int) -> trio.Event:
        return self._open.setdefault(number, trio.Event())

    def _changed(self) -> None:
        self.change.set()
        self.change = trio.Event()
