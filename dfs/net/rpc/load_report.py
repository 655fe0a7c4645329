"""Answers `GetLoad` from the counters of `dfs.net.rpc.load`."""

from dfs.messages.load import ClientLoad, GetLoad, ServerLoad
from dfs.net.rpc.endpoint import Endpoint
from dfs.net.rpc.load import ClientName, Load
from dfs.net.rpc.service import Handlers


def load_handlers(endpoint: Endpoint) -> Handlers:
    def answer(_: object) -> ServerLoad:
        loads = endpoint.meter.loads.by_client
        return ServerLoad(tuple(_described(name, load) for name, load in loads.items()))

    return {GetLoad: answer}


def _described(name: ClientName, load: Load) -> ClientLoad:
    return ClientLoad(
        host=name.host,
        client=name.description,
        credential=name.credential,
        volume=name.volume,
        since=load.serial,
        requests={kind.__name__: count for kind, count in load.requests.items() if count},
        received_bytes=load.received_bytes,
        sent_bytes=load.sent_bytes,
        throttled=load.throttled,
    )
