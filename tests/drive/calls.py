"""Single calls of the sync protocol."""

import itertools

import msgspec

from dfs.remote.sync_protocol.messages import Stamp
from tests.gateway.web.site import User

NUMBERS = itertools.count(1)


def stamp() -> Stamp:
    return Stamp("0" * 32, 0, next(NUMBERS))


async def post(user: User, route: str, request):
    return await user.ask("POST", f"sync/{route}", msgspec.msgpack.encode(request))
