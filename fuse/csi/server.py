"""Serves gRPC on a Unix socket, and runs each call in the event loop."""

import logging
import os
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import grpc
import trio

from dfs import __version__
from dfs.errors import Code, Failure
from fuse.csi import messages as m
from fuse.csi import protobuf
from fuse.csi.calls import Methods, RefusedError, invalid, refusal_of

log = logging.getLogger(__name__)

CALLS_AT_ONCE, CALL_MAX_S, MARGIN = 128, 600.0, 0.9
CONTROLLER_SERVICE, ONLINE = 1, 1


def answering(answer: object) -> tuple[type, Callable[[object], Awaitable[object]]]:
    """Return a method that always gives one answer."""

    async def method(_: object) -> object:
        return answer

    return m.Empty, method


def identity(name: str) -> Methods:
    async def registered(request: m.Registered) -> m.Empty:
        if not request.is_registered:
            log.error("the kubelet has not registered the driver: %s", request.error)
        return m.Empty()

    offers = m.Capability(m.Number(CONTROLLER_SERVICE)), m.Capability(None, m.Number(ONLINE))
    registration = m.Registration("CSIPlugin", name, ("1.0.0",))
    return {
        "csi.v1.Identity/GetPluginInfo": answering(m.PluginInfo(name, __version__)),
        "csi.v1.Identity/GetPluginCapabilities": answering(m.Capabilities(offers)),
        "csi.v1.Identity/Probe": answering(m.Probed(m.Number(1))),
        "pluginregistration.Registration/GetInfo": answering(registration),
        "pluginregistration.Registration/NotifyRegistrationStatus": (m.Registered, registered),
    }


async def _answer(name: str, methods: Methods, data: bytes, left_s: float) -> bytes | RefusedError:
    kind, method = methods[name]
    try:
        request: object = protobuf.decode(kind, data)
    except ValueError as error:
        return invalid(f"the request cannot be read: {error}")
    try:
        with trio.move_on_after(MARGIN * left_s):
            return protobuf.encode(await method(request))
        raise RefusedError("ABORTED", "that is still in progress: ask again")
    except Exception as error:  # the caller gets a status, and the driver goes on
        if (refusal := refusal_of(error)) is None:
            log.exception("%s: an error in this program", name)
            return RefusedError("INTERNAL", f"an error in the driver: {error!r}")
        log.info("%s: %s: %s", name.partition("/")[2], refusal.status, refusal.message)
        return refusal


def _call(
    token: trio.lowlevel.TrioToken, name: str, methods: Methods, data: bytes, context: Any
) -> bytes:
    left_s = min(context.time_remaining() or CALL_MAX_S, CALL_MAX_S)
    try:
        answer = trio.from_thread.run(_answer, name, methods, data, left_s, trio_token=token)
    except trio.RunFinishedError, trio.Cancelled:
        answer = RefusedError("UNAVAILABLE", "the driver ends")
    if isinstance(answer, bytes):
        return answer
    raise context.abort(grpc.StatusCode[answer.status], answer.message)


def start(path: str, methods: Methods) -> Any:
    """Return the running server. Only this user can connect to it. Raises Failure."""
    token, services = trio.lowlevel.current_trio_token(), dict[str, dict[str, Any]]()
    for name in methods:
        service, _, method = name.partition("/")
        handler = grpc.unary_unary_rpc_method_handler(partial(_call, token, name, methods))
        services.setdefault(service, {})[method] = handler
    handlers = [grpc.method_handlers_generic_handler(*service) for service in services.items()]
    server, umask = grpc.server(ThreadPoolExecutor(CALLS_AT_ONCE), handlers), os.umask(0o077)
    try:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        server.add_insecure_port(f"unix://{path}")
    except (OSError, RuntimeError) as error:
        raise Failure(Code.CONFIG, f"cannot listen on {path}: {error}") from None
    finally:
        os.umask(umask)
    server.start()
    return server
