"""The HTTP pages of a node for operators: /metrics, /health and /ready. They must be configured.

    GET /metrics   all metrics, in Prometheus's text format
    GET /health    200 while the event loop runs
    GET /ready     200, or 503 with JSON: {"ready": false, "reasons": ["no leader is known"]}

It owns the node's registry. All metrics are collected in one step of the event loop, so they are
consistent. A thread formats them. The result is kept for `cache_s`, so that frequent requests cost
little. Readiness is checked for each request, without any I/O.
"""

import json
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial

import trio
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import Metric

from dfs import config
from dfs.daemon.metrics.families import Collector
from dfs.daemon.metrics.process import Process
from dfs.daemon.metrics.server import HttpServer, answer
from dfs.net.http.connection import Response
from dfs.runtime import Env

log = logging.getLogger(__name__)

LANE = "metrics"
TEXT_FORMAT = "text/plain; version=0.0.4; charset=utf-8"

# Returns the reasons why the node cannot do its work now, each a sentence. Empty: it is ready.
Reasons = Callable[[], Sequence[str]]


class Monitor:
    """The pages of one node.

    `listen` is their address; "": there are none, and nothing is measured.

    `probes` run as long as the monitor. They measure values that cannot be read at once.
    """

    def __init__(
        self,
        env: Env,
        listen: str,
        limits: config.Metrics,
        collectors: Iterable[Collector],
        reasons: Reasons,
        probes: Sequence[Callable[[], Awaitable[None]]] = (),
    ) -> None:
        self._env, self._listen, self._limits = env, listen, limits
        self._reasons = reasons
        self._process = Process(env, limits.loop_probe_s)
        self._probes = (self._process.watch_loop, *probes)
        self.registry = CollectorRegistry()
        for collector in (self._process, *collectors):
            self.registry.register(collector)
        self._text = b""
        self._made_at = float("-inf")
        self._making = trio.Lock()

    async def run(self, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. `task_status` gets the address, or "". Raises Failure(CONFIG)."""
        if not self._listen:
            task_status.started("")
            return
        routes = {"/metrics": self._metrics, "/health": self._health, "/ready": self._ready}
        server = HttpServer(self._env, self._limits, routes)
        async with trio.open_nursery() as nursery:
            address: str = await nursery.start(server.run, self._listen)
            for probe in self._probes:
                nursery.start_soon(probe)
            log.info("%s: metrics on http://%s/metrics", self._env.name, address)
            task_status.started(address)

    async def _metrics(self) -> Response:
        async with self._making:
            if self._env.clock.monotonic() - self._made_at >= self._limits.cache_s:
                families = list(self.registry.collect())
                self._text = await self._env.run_blocking(partial(_rendered, families), LANE)
                self._made_at = self._env.clock.monotonic()
            return answer(200, self._text, TEXT_FORMAT)

    async def _health(self) -> Response:
        return _as_json(200, {"alive": True})

    async def _ready(self) -> Response:
        reasons = list(self._reasons())
        return _as_json(503 if reasons else 200, {"ready": not reasons, "reasons": reasons})


def _as_json(status: int, value: object) -> Response:
    line = json.dumps(value, ensure_ascii=False) + "\n"
    return answer(status, line.encode(), "application/json")


class _Collected:
    """Metrics that were collected already."""

    def __init__(self, families: list[Metric]) -> None:
        self._families = families

    def collect(self) -> list[Metric]:
        return self._families


def _rendered(families: list[Metric]) -> bytes:
    return generate_latest(_Collected(families))
