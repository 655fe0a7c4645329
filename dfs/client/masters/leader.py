"""Finds the leading master, and repeats each request until it answers.

Owns the guess at the leader's address, to which requests go. The answer NOT_LEADER names a better
one. After silence or a lost connection the next known master is asked, with jittered waits in
between, until `limits.retry_for_s` are over. So an election shows as a stall. A server that does
not have our key, or is no master, is skipped, unless all of them are like that. For a mount at a
mirror, the time in which a round lands does not count. For any mount, only the time counts in which
the masters answer (J8).

The leader keeps volatile state of this client, such as its open inodes. `introduce` sends it that
state on each new connection, before any other request. It does so again after a master has said
that it does not lead: a master that leads again begins with an empty memory.
"""

import errno
import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import trio

from dfs.client.meter import ClientMeter
from dfs.config import Client, Rpc
from dfs.errors import FREEING, LANDING, LEADS, QUEUED, THROTTLED, Code, Failure
from dfs.messages.cluster import GetMasters, Masters
from dfs.net.rpc import Connection, Pool
from dfs.net.rpc.admission import CROWDED, REVOKED
from dfs.net.rpc.codec import Message
from dfs.net.rpc.master_addresses import KnownMasters
from dfs.net.rpc.retry import Backoff, retry
from dfs.net.rpc.wrong_cluster import check_master
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

log = logging.getLogger(__name__)


# After these failures a master may have carried out the request.
AMBIGUOUS = frozenset({Code.OUTCOME_UNKNOWN, Code.CONNECTION_LOST, Code.TIMEOUT})

SILENT_BEATS = 5  # heartbeats without any answer, from which on the masters count as away
LOG_AFTER_S = 10.0  # without any answer, until the log says so: longer than an election takes
LOG_EVERY_S = 60.0  # at most, about requests that the leader postpones


@dataclass(slots=True)
class Attempts:
    """The attempts of one call, for callers to whom a doubtful one matters."""

    address: str = ""  # of the latest one
    redirected: bool = False  # by it
    doubtful: int = 0  # how many may have taken effect without an answer
    asked: set[str] = field(default_factory=set)  # addresses that failed
    strangers: set[str] = field(default_factory=set)  # addresses, lately, with another key
    postponed_at: float = math.inf  # when a leader first answered that the call has to wait


class _PatientBackoff(Backoff):
    """Is over only when the masters have been answering for all of its time."""

    def __init__(self, env: Env, limits: Rpc, for_s: float, leader: Leader) -> None:
        super().__init__(env, limits, for_s)
        self._needed_s, self._leader = for_s, leader

    @property
    def is_over(self) -> bool:
        return super().is_over and self._leader.answering_s() >= self._needed_s


class Leader:
    """Asks the leader. One per client; calls may run at the same time."""

    def __init__(
        self,
        env: Env,
        pool: Pool,
        config: Client,
        meter: ClientMeter,
    ) -> None:
        self._env, self._pool, self._limits, self._meter = env, pool, config.limits, meter
        self._masters = KnownMasters(config)
        self._rpc = config.rpc
        self._of_shard = f" of shard {config.shard}" if config.shard else ""  # for messages
        self.introduce: Callable[[Connection], Awaitable[None]]  # `Sessions` sets it
        self._address = env.random.shuffled(list(self._masters.all))[0]
        self._introduced_on: Connection | None = None
        self._introducing = trio.Lock()
        self._answered = Broadcast()
        self._has_met_one = False  # a master of ours, so our key is right
        self._last_logged = ""  # in the log: which master leads; "" for none
        self._postponed_logged_at = -math.inf
        self._has_logged_zone = False
        self.zone = config.zone
        self.servers_in_zone: frozenset[int] = frozenset()
        self.waits_for_first = False  # without end: no master has answered this client yet
        self.waits_for_landings = False  # at a mirror, however long they take
        self.is_patient = False  # see `_PatientBackoff`
        self._answered_at = self._answering_since = -math.inf  # monotonic
        self._resumed: trio.Event | None = None  # while requests are held back

    def take_after(self, other: Leader) -> None:
        """Begin with what another client of the same masters has found out."""
        self._masters, self._address = other._masters, other._address

    def backoff(self) -> Backoff:
        """Return the waits of a new series of attempts, which ends after `limits.retry_for_s`."""
        if self.is_patient and self._answered_at > -math.inf:  # a mount that cannot begin says so
            return _PatientBackoff(self._env, self._rpc, self._limits.retry_for_s, self)
        return Backoff(self._env, self._rpc, self._limits.retry_for_s)

    def answering_s(self) -> float:
        """For how long the masters have been answering without a break."""
        now = self._env.clock.monotonic()
        is_silent = now - self._answered_at > SILENT_BEATS * self._limits.sign_of_life_s
        return 0.0 if is_silent else now - self._answering_since

    def _note_answer(self) -> None:
        now = self._env.clock.monotonic()
        if now - self._answered_at > SILENT_BEATS * self._limits.sign_of_life_s:
            self._answering_since = now
        self._answered_at = now

    @property
    def holds_requests(self) -> bool:
        return self._resumed is not None

    def hold_requests(self) -> None:
        """Send nothing until `resume_requests`."""
        self._resumed = self._resumed or trio.Event()

    def resume_requests(self) -> None:
        resumed, self._resumed = self._resumed, None
        if resumed is not None:
            resumed.set()

    async def until_resumed(self) -> None:
        """Return in a step in which no requests are held back."""
        while self._resumed is not None:
            await self._resumed.wait()

    async def call[A](self, message: Message, answer: type[A]) -> A:
        """Return the leader's answer. Raises its Failure, or the last one when time is up (EIO)."""
        return await self.ask(lambda: message, answer)

    async def ask[A](
        self,
        make: Callable[[], Message],
        answer: type[A],
        *,
        attempts: Attempts | None = None,
        retry_for_s: float | None = None,
        arrived: Callable[[Connection, A], None] | None = None,
        may_last: bool = False,
    ) -> A:
        """As `call`, with the message made anew for each attempt, after the introduction.

        `arrived` is called as soon as an answer arrives, before anything that the leader sends
        after it is looked at. `may_last`: an attempt goes on while the leader reports progress.
        """

        async def send(connection: Connection) -> object:
            def hear(message: object) -> None:
                if arrived is not None and isinstance(message, answer):
                    arrived(connection, message)

            timeout_s = self._limits.metadata_timeout_s
            silence_s = timeout_s if may_last else None
            call = connection.call(make(), timeout_s=timeout_s, silence_s=silence_s, arrived=hear)
            return (await call).message

        received = await self.converse(send, attempts, retry_for_s)
        if not isinstance(received, answer):
            text = f"{self._address} answered {type(received).__name__}, not {answer.__name__}"
            raise Failure(Code.BAD_MESSAGE, text)
        return received

    async def learn_masters(self) -> None:
        """Ask for the masters' addresses and for the servers in this zone. Both may change."""
        masters = await self.call(GetMasters(self.zone), Masters)
        self.servers_in_zone = frozenset(masters.servers_in_zone or ())
        if masters.servers_in_zone == () and not self._has_logged_zone:
            self._has_logged_zone = True
            text = "%s: no chunkserver%s is in the zone %r; `dfs node list` shows their zones"
            log.info(text, self._env.name, self._of_shard, self.zone)
        if self._masters.learn(masters.addresses):
            log.info("%s: the masters are %s", self._env.name, ", ".join(masters.addresses))

    def suggest(self, addresses: tuple[str, ...]) -> None:
        """Try these addresses, too, if no leader answers now. They may all have changed."""
        if self._meter.unanswered_since is not None or not self._has_met_one:
            self._masters.learn(addresses)

    async def begin(self, without_after_s: float | None) -> None:
        """As `ready`, but give up after that time. Then all calls wait for the first answer."""
        if without_after_s is None:
            await self.ready()
            return
        with self._env.clock.move_on_after(without_after_s) as scope:
            await self.ready(math.inf)
        self.waits_for_first = scope.cancelled_caught

    async def ready(self, retry_for_s: float | None = None) -> None:
        """Return when this client has introduced itself to a leader."""

        async def nothing(_: Connection) -> None:
            return None

        await self.converse(nothing, retry_for_s=retry_for_s)

    async def converse[A](
        self,
        talk: Callable[[Connection], Awaitable[A]],
        attempts: Attempts | None = None,
        retry_for_s: float | None = None,
    ) -> A:
        """Return what `talk` returns. It gets a connection to the leader, and may be repeated."""
        attempts = attempts or Attempts()
        patience_s = math.inf if self.waits_for_first else self._limits.retry_for_s
        patience_s = patience_s if retry_for_s is None else retry_for_s
        is_usual = retry_for_s is None and not self.waits_for_first
        backoff = self.backoff() if is_usual else Backoff(self._env, self._rpc, patience_s)

        async def attempt() -> A:
            connection = None
            while connection is None:
                if self._resumed is not None:
                    await self.until_resumed()
                attempts.address = self._address
                connection = await self._introduced(attempts.address)
            answer = await talk(connection)
            self._answered.notify_all()
            self._note_answer()
            self._meter.unanswered_since = None
            self.waits_for_first = False
            self._log_leader(attempts.address)
            return answer

        async def recover(failure: Failure) -> None:
            if self._is_final(failure, attempts):
                raise failure
            if failure.detail == THROTTLED:  # the leader has waited before it said so
                backoff.extend()
                return
            self._note_failure(failure)
            if _is_postponed(failure):
                self._log_postponed(failure, attempts)
            attempts.doubtful += failure.code in AMBIGUOUS
            if failure.detail == LANDING and self.waits_for_landings:
                backoff.extend()
            if backoff.is_over:
                raise _gave_up(patience_s, failure, self._of_shard) from failure
            if failure.detail == QUEUED:
                return
            # One redirection is followed at once; two masters naming each other are not.
            was_redirected = attempts.redirected
            attempts.redirected = self._follow(attempts.address, failure) and not was_redirected
            if not attempts.redirected:
                await self._wait(backoff)

        return await retry(attempt, recover)

    def _is_final(self, failure: Failure, attempts: Attempts) -> bool:
        """Whether no master can help.

        Other calls change the address as well, so one may ask the same stranger several times.
        """
        attempts.asked.add(attempts.address)
        if failure.code is not Code.UNAUTHENTICATED:
            attempts.strangers.clear()
            return not failure.retryable or failure.detail == FREEING  # writers decide on that
        if failure.detail == REVOKED:
            return True
        attempts.strangers.add(attempts.address)
        asked = attempts.strangers if self._has_met_one else attempts.asked
        return asked.issuperset(self._masters.all)

    def _note_failure(self, failure: Failure) -> None:
        self._meter.master_retries += 1
        now = self._env.clock.monotonic()
        if self._meter.unanswered_since is None:
            self._meter.unanswered_since = now
        elif self._last_logged and now - self._meter.unanswered_since >= LOG_AFTER_S:
            self._last_logged = ""
            text = "%s: no master%s has led for %.0f s, programs wait; see `dfs status`: %s"
            log.info(text, self._env.name, self._of_shard, LOG_AFTER_S, failure.message)

    def _log_postponed(self, failure: Failure, attempts: Attempts) -> None:
        """Log why a call has been waiting for long, although there is a leader."""
        now = self._env.clock.monotonic()
        attempts.postponed_at = min(attempts.postponed_at, now)
        is_long = now - attempts.postponed_at >= LOG_AFTER_S
        if is_long and now - self._postponed_logged_at >= LOG_EVERY_S:
            self._postponed_logged_at = now
            text = "%s: the leader has postponed a request for %.0f s; see `dfs status`: %s"
            log.info(text, self._env.name, now - attempts.postponed_at, failure.message)

    def _log_leader(self, address: str) -> None:
        """Log each new leader once. In trouble clients introduce themselves many times a second."""
        if address != self._last_logged:
            self._last_logged = address
            log.info("%s: the leading master%s is %s", self._env.name, self._of_shard, address)

    async def _wait(self, backoff: Backoff) -> None:
        """Wait before the next attempt, but no longer than until another call has an answer.

        Elections are short, so the wait is, too (`leader_search_s`).
        """
        wait_s = min(backoff.next_s(), self._limits.leader_search_s)
        await self._env.clock.wait(self._answered.next(), wait_s)

    def notify(self, message: Message) -> bool:
        """Send a notice to the leader if it is connected. Whether it was sent."""
        connection = self._introduced_on
        return connection is not None and connection.notify(message)

    def reset_introduction(self) -> None:
        """Have `introduce` run again before the next request."""
        self._introduced_on = None

    async def _introduced(self, address: str) -> Connection | None:
        """Return the connection; None when another call has found a better address meanwhile."""
        connection = await self._pool.get(address)
        check_master(connection.peer, address)
        self._has_met_one = True
        if connection is self._introduced_on:
            return connection
        async with self._introducing:
            if connection is not self._introduced_on:
                if self._address != address:
                    return None  # this call has waited here, and need not wait there as well
                self._introduced_on = None  # until the introduction is complete
                await self.introduce(connection)
                self._introduced_on = connection
            return connection

    def _follow(self, asked: str, failure: Failure) -> bool:
        """Decide which master to ask after `asked` failed. Whether to do so at once."""
        if _is_postponed(failure) or failure.code is Code.OUTCOME_UNKNOWN:
            return False
        if failure.code is Code.NOT_LEADER:
            self._introduced_on = None
        if self._address != asked:
            return False  # another call has moved on meanwhile
        if failure.detail and failure.code is Code.NOT_LEADER and failure.detail != asked:
            log.debug("%s: the leader is %s, says %s", self._env.name, failure.detail, asked)
            self._address = failure.detail
            return True
        self._address = self._masters.after(asked)
        log.debug("%s: %s does not lead: %s", self._env.name, asked, failure.message)
        return False


def _is_postponed(failure: Failure) -> bool:
    """Whether the leader itself has answered that it cannot serve the request now."""
    if failure.detail == CROWDED:  # any master may say so
        return False
    return failure.code is Code.OVERLOADED or failure.detail == LEADS


def _gave_up(patience_s: float, last: Failure, of_shard: str) -> Failure:
    what = f"no leader{of_shard} answered"
    if _is_postponed(last):
        what = f"the leader{of_shard} postponed the request"
    text = f"{what} for {patience_s:.0f} s: {last.message}"
    return Failure(last.code, text, errno=errno.EIO, detail=last.detail)
