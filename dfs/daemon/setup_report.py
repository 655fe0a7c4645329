"""Finds out what a server reports about its own key file and address (`Setup`)."""

import ipaddress
import logging

from dfs.config import WILDCARD_HOSTS
from dfs.config.key_file import Keyring
from dfs.messages.classes import Storage
from dfs.messages.cluster import Setup
from dfs.runtime import Env

log = logging.getLogger(__name__)


def setup_of(keyring: Keyring, loopback: str, storage: Storage | None = None) -> Setup:
    """Return the server's setup, with its key file as it is now."""
    keyring.refresh()
    return Setup(keyring.fingerprints, keyring.problem, loopback, storage)


async def loopback_address(env: Env, listen: str, advertise: str) -> str:
    """Return the server's address if no other machine can connect to it there, otherwise "".

    Logs a warning if its configuration does not say so: Debian's /etc/hosts maps the machine's own
    name to 127.0.1.1. With another address in `advertise`, something may forward the connections.
    """
    address = advertise or listen
    if names_loopback(address):
        return address
    if not await _leads_to_loopback(env, listen) or not await _leads_to_loopback(env, address):
        return ""
    text = "%s: %s is a loopback address here (see /etc/hosts), so other machines cannot connect"
    remedy = "put the machine's IP address into `listen`, or 0.0.0.0 with the name in `advertise`"
    log.warning(f"{text}: {remedy}", env.name, listen)
    return address


async def _leads_to_loopback(env: Env, address: str) -> bool:
    if address.rpartition(":")[0] in WILDCARD_HOSTS:
        return False
    try:
        return is_loopback(await env.network.own_host(address))
    except OSError:  # listening on it reports the reason
        return False


def names_loopback(address: str) -> bool:
    """Whether `host:port` means the own machine, wherever it is read."""
    host = address.rpartition(":")[0]
    return host == "localhost" or host.endswith(".localhost") or is_loopback(host)


def is_loopback(host: str) -> bool:
    """Whether that is a loopback address, and not a name."""
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False
