"""Finds the address under which a chunkserver registers, and at which others connect to it.

It is `advertise`, or else `listen`. A wildcard names no machine: others would look for the server
on their own. In that case it is the local address from which this machine reaches its masters.
"""

import logging

from dfs.config import WILDCARD_HOSTS, Chunkserver
from dfs.daemon.setup_report import is_loopback
from dfs.errors import Code, Failure
from dfs.runtime import Env

log = logging.getLogger(__name__)


async def own_address(env: Env, config: Chunkserver) -> str:
    """Raises Failure(UNAVAILABLE) when no master is reachable yet."""
    given = config.advertise or config.listen
    host, _, port = given.rpartition(":")
    if host not in WILDCARD_HOSTS:
        return given
    found: list[str] = []
    problem = ""
    for master in config.masters:
        try:
            found.append(await env.network.own_host(master))
        except OSError as error:
            problem = f"{master}: {error.strerror or error}"
    if not found:
        text = f"{given!r} does not say where others find this server, and there"
        text += f" is no way to its masters to find out ({problem}): set `advertise`"
        raise Failure(Code.UNAVAILABLE, text)
    # A master on this machine is often reached over the loopback interface.
    address = f"{next((h for h in found if not is_loopback(h)), found[0])}:{port}"
    log.info("%s: others find this server at %s (`advertise` changes that)", env.name, address)
    return address
