"""`dfs status --watch`: regularly gets the status, shows changes, and reports them to a webhook.

Each time, every master is asked separately, so no leader is needed. If no master can be reached,
that is a state, too. On a terminal the whole screen is updated. Elsewhere, and with `--json`, there
is a line for each change of the state or of the problems.

SIGHUP ends this only on a terminal, which is then closed. Elsewhere it changes nothing, because the
configuration is read again each time anyway.
"""

import functools
import json
import os
import platform
import shutil
import sys
from collections.abc import Callable
from urllib.parse import quote, unquote

import trio

from dfs import config
from dfs.admin.health.findings import Health, State
from dfs.admin.health.shard_health import ByShard, ask_shards, judge_shards
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.operators import status_screen
from dfs.cli.operators.notices import Debouncer, Notice, iso
from dfs.cli.operators.webhook import Webhook, parse
from dfs.client.masters.direct_queries import ask_patiently
from dfs.config import text_file
from dfs.daemon import hangups
from dfs.errors import Code, Failure, printable
from dfs.net.rpc.retry import Backoff
from dfs.runtime import Env

ASK_TIMEOUT_S = 3.0
_REDRAW = "\x1b[H\x1b[J"  # moves to the upper left corner and clears the rest

Settings = Callable[[], config.Client]  # read again each time, as masters may have new addresses
Show = Callable[[str, ByShard, Health], None]  # the first argument is the cluster's name


class Notifier:
    """Sends notices to a webhook, one at a time.

    Each is repeated until it is accepted or replaced.
    """

    def __init__(
        self, env: Env, hook: Webhook, limits: config.Watch, memory: StateFile | None = None
    ) -> None:
        self.problem = ""  # why the receiver has not accepted the last notice yet
        self._env, self._hook, self._limits = env, hook, limits
        self._memory = memory or StateFile(env, "")
        state, problems = self._memory.load()
        self._debouncer = Debouncer(state, limits, problems)
        self._pending: Notice | None = None
        self._wake = trio.Event()

    def see(self, cluster: str, health: Health) -> None:
        """Record the present health."""
        was, told = self._debouncer.reported, self._debouncer.reported_problems
        if self._debouncer.due(self._env.clock.monotonic(), health.state, health.problems_by_key):
            now_ns = self._env.clock.wall_ns()
            self._pending = Notice(cluster, was, health, now_ns, platform.node(), told)
            self._wake.set()

    async def run(self) -> None:
        """Send due notices until cancelled."""
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            await self._deliver()

    async def _deliver(self) -> None:
        first_s, most_s = self._limits.notice_retry_s, self._limits.notice_retry_max_s
        backoff = Backoff(self._env, config.Rpc(retry_first_s=first_s, retry_max_s=most_s))
        while (notice := self._pending) is not None:
            if await self._sent(notice):
                self._memory.keep(notice.health)
                self._pending = None if self._pending is notice else self._pending
            else:
                await backoff.wait()

    async def _sent(self, notice: Notice) -> bool:
        post = functools.partial(self._hook.post, notice.as_dict(), self._limits.notice_timeout_s)
        try:
            # Ctrl-C must not wait for a receiver that does not answer.
            await trio.to_thread.run_sync(post, abandon_on_cancel=True)
        except Failure as failure:
            if failure.message != self.problem:
                output.complain(f"notice not taken, trying again: {failure.message}")
            self.problem = failure.message
            return False
        self.problem = ""
        return True


class StateFile:
    """Stores what was last reported, in a file that outlives this process. "": nowhere.

    Its first line is the state's word. Each further one is the key of a problem, percent-encoded.
    """

    def __init__(self, env: Env, path: str) -> None:
        self._disk, self._path = env.disk, path

    def load(self) -> tuple[State, list[str]]:
        """Return the stored state and problems, or SAFE if there are none.

        Raises Failure(CONFIG) for another file.
        """
        if not self._path or not self._disk.exists(self._path):
            return State.SAFE, []
        word, *keys = self._disk.read_file(self._path).decode(errors="replace").split() or [""]
        state = {state.word: state for state in State}.get(word)
        if state is None:
            raise Failure(Code.CONFIG, f"{self._path}: not a file that --remember has written")
        return state, [unquote(key, errors="surrogateescape") for key in keys]

    def keep(self, health: Health) -> None:
        if self._path:
            keys = (quote(key, errors="surrogateescape") for key in health.problems_by_key)
            self._disk.write_file(self._path, "\n".join([health.state.word, *keys, ""]).encode())


def run(env: Env, settings: Settings, url: str, remember: str, *, as_json: bool) -> Exit:
    """Watch until Ctrl-C. `url` is the webhook's, `@FILE` with it, or "". Raises Failure."""
    notifier = None
    if url:
        notifier = Notifier(env, parse(_secret(url)), settings().watch, StateFile(env, remember))
    show = shown(env, notifier, as_json=as_json)
    is_service = not sys.stdout.isatty()
    if is_service:
        hangups.survive()
    hangups.answer()
    try:
        trio.run(watch, env, settings, show, notifier)
    except* KeyboardInterrupt:
        pass  # the way to end this command
    finally:
        if is_service:
            hangups.ignore()
    return Exit.OK


def _secret(url: str) -> str:
    """Return the URL. `@FILE` reads it from a file, since all users can read command lines."""
    if not url.startswith("@"):
        return url
    return text_file.cleaned(text_file.secret_in(text_file.read(url[1:]), url[1:]))


async def watch(env: Env, settings: Settings, show: Show, notifier: Notifier | None) -> None:
    """Watch until cancelled. Raises Failure(CONFIG)."""
    async with trio.open_nursery() as nursery:
        if notifier is not None:
            nursery.start_soon(notifier.run)
        ask = functools.partial(ask_patiently, env, timeout_s=ASK_TIMEOUT_S)
        while True:
            now = settings()
            answers = await ask_shards(ask, now)
            health = judge_shards(answers)
            if notifier is not None:
                notifier.see(now.cluster, health)
            show(now.cluster, answers, health)
            await env.clock.sleep(now.watch.interval_s)


# -- output


def shown(env: Env, notifier: Notifier | None, *, as_json: bool) -> Show:
    """Return the function that prints in the way that suits standard output."""
    if as_json:
        return _changes(env, _json_line)
    return _picture(env, notifier) if sys.stdout.isatty() else _changes(env, _text_line)


def _picture(env: Env, notifier: Notifier | None) -> Show:
    def show(cluster: str, answers: ByShard, health: Health) -> None:
        now_ns = env.clock.wall_ns()
        colour = not os.environ.get("NO_COLOR")
        lines = status_screen.of_shards(cluster, answers, health, now_ns, colour=colour)
        problem = notifier.problem if notifier is not None else ""
        last = f"{output.timestamp(now_ns)}; Ctrl-C ends"
        last = f"notice not taken yet: {printable(problem)}; {last}" if problem else last
        height = shutil.get_terminal_size().lines
        output.line(_REDRAW + "\n".join([*lines[: height - 3], "", last]))

    return show


def _changes(env: Env, line: Callable[[str, int, Health], str]) -> Show:
    shown: tuple[State, frozenset[str]] | None = None

    def show(cluster: str, _answers: ByShard, health: Health) -> None:
        nonlocal shown
        seen = health.state, frozenset(health.problems_by_key)
        if seen != shown:
            shown = seen
            output.line(line(cluster, env.clock.wall_ns(), health))

    return show


def _text_line(cluster: str, now_ns: int, health: Health) -> str:
    problems = "; ".join(printable(problem.text) for problem in health.problems)
    said = problems or health.meaning
    return f"{output.timestamp(now_ns)} cluster {printable(cluster)}: {health.state.name}, {said}"


def _json_line(cluster: str, now_ns: int, health: Health) -> str:
    said = {"time": iso(now_ns), "cluster": cluster, "state": health.state.word}
    problems = [problem.as_dict() for problem in health.problems]
    notes = [note.as_dict() for note in health.notes]
    return json.dumps({**said, "problems": problems, "notes": notes})
