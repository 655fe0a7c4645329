"""Syncs one folder, in rounds: read the feed, scan, plan, carry out.

Rounds never overlap, and each begins with both trees up to date as far as the client's own changes
are concerned. Between rounds it sleeps until an event, the feed, a job or a timer wakes it.

If the cluster or the device was restored, the client forgets what was synced and begins as with a
new folder: it joins equal files, copies missing ones, and keeps both of the rest (D7).
"""

import math
import sqlite3
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NoReturn

import trio

from dfs.errors import Code, Failure
from dfs.remote.crypt import marks
from dfs.remote.crypt.keys import Key
from dfs.remote.drive import follower, planner
from dfs.remote.drive.activity import Event
from dfs.remote.drive.api import REPAIRS, STAMP, TOP_GONE, Api
from dfs.remote.drive.choices import Choices, Followed
from dfs.remote.drive.confirmations import Confirmations
from dfs.remote.drive.copy_moves import PINNED
from dfs.remote.drive.crossings import Crossings, Finder
from dfs.remote.drive.damage import DamageFinder
from dfs.remote.drive.doubtful_saves import DoubtfulSaves
from dfs.remote.drive.encrypted_api import EncryptedApi
from dfs.remote.drive.encrypted_transfers import EncryptedTransfers
from dfs.remote.drive.erasures import Erasures
from dfs.remote.drive.executor import Executor, changes_cluster
from dfs.remote.drive.file_moves import Arrival, Seen, Unexplained
from dfs.remote.drive.jobs import Jobs
from dfs.remote.drive.local_steps import LocalSteps
from dfs.remote.drive.mass_removals import MassRemovals
from dfs.remote.drive.names import NAME_MAX_BYTES, Rules
from dfs.remote.drive.nodes import LOCAL, REMOTE, TOP, Pair, Place, Remote, Spot
from dfs.remote.drive.outcomes import Outcomes
from dfs.remote.drive.progress import Progress
from dfs.remote.drive.remote_steps import RemoteSteps
from dfs.remote.drive.removal_delay import RemovalDelay
from dfs.remote.drive.restless import KEEPS_CHANGING
from dfs.remote.drive.scanner import Scanner
from dfs.remote.drive.seams import Env, Folder, Transport
from dfs.remote.drive.state import State
from dfs.remote.drive.status import Phase, Status, Unsynced, all_unsynced
from dfs.remote.drive.steps import RemoveFile, Step, Upload, Wait, undone
from dfs.remote.drive.team_modes import TeamModes
from dfs.remote.drive.transfers import Advance, Transfers
from dfs.remote.sync_protocol.messages import Stamp
from dfs.tasks import backoff

ROUND_S = 1.0  # for which a round begins batches, or twenty times as long as its planning took
BACKLOG_STEPS = 50  # after a round with so many, more are likely to follow
OFFLINE_S, OFFLINE_MAX_S = 0.5, 15.0
SLEEP_MIN_S, TIDY_S = 0.002, 600.0
TRANSFERS_AT_ONCE, SUMS_AT_ONCE = 4, 2
TRANSFERS_MAX, SUMS_MAX = 256, 2048  # between two rounds
IDENTITY, RULES, DOUBTED, UNDOING = "identity", "rules", "doubted", "undoing"
VIEW_ONLY = "the folder is shared for viewing only"
HELD = "its removal waits for `dfs drive confirm` or `dfs drive undo`"
HELD_CHANGE = "its change waits for `dfs drive confirm` or `dfs drive undo`"
ENDED = (
    "it is no longer shared with you, or was removed. Your files stay, and syncing continues "
    "if it returns; `dfs drive remove` gives it up. If it was moved and `dfs drive shares` "
    "lists it, accept it again"
)


@dataclass(frozen=True)
class Setup:
    """One folder and its surroundings. `top` and `path` are those of the cluster's folder.

    `find` returns the ids of the folders that a path of the cluster means now. `remember` stores
    the top's id and path outside of the database. So does `keep_followed` for `followed`.
    `is_share`: it is an accepted share. `neighbours` is as in `Choices`, and `record` in `State`.
    With a `key`, the cluster's folder is encrypted. `finder` is as in `Crossings`.
    """

    env: Env
    folder: Folder
    database: sqlite3.Connection
    transport: Transport
    rules: Rules
    device: str
    top: int
    path: bytes
    find: Callable[[bytes], Awaitable[list[int]]]
    remember: Callable[[int, bytes], None]
    report: Callable[[Callable[[], Status]], None]
    followed: Followed | None = None
    keep_followed: Callable[[Followed], None] | None = None
    is_share: bool = False
    neighbours: Callable[[], list[Followed]] = list
    record: Callable[[list[Event]], None] | None = None
    key: Key | None = None
    finder: Finder | None = None


def _connected(setup: Setup, state: State, advance: Advance) -> tuple[Api, Transfers]:
    env, folder = setup.env, setup.folder
    if setup.key is None:
        api = Api(setup.transport, state, env.random)
        return api, Transfers(env, state, folder, api, advance)
    encrypted = EncryptedApi(setup.transport, state, env, setup.key)
    return encrypted, EncryptedTransfers(env, state, folder, encrypted, advance, setup.key)


class Engine:
    """`run` raises OSError and sqlite3.Error if the folder or its database cannot be used."""

    def __init__(self, setup: Setup, nursery: trio.Nursery) -> None:
        env, folder = setup.env, setup.folder
        self._setup, self._clock, self._nursery = setup, env.clock, nursery
        self._state = state = State(
            setup.database, lambda: env.run_blocking(folder.sync), setup.record
        )
        self._woken, self._followed = trio.Event(), trio.Event()
        self._orders: list[Callable[[], None]] = []
        self._progress, self._tidied_s = Progress(lambda: setup.report(self.status)), -math.inf
        self._offered = self._accepted = 0  # the id of another folder at the cluster
        self._is_undoing = state.setting(UNDOING, bool, False)
        self._sums: dict[tuple[int, int], bytes] = {}  # of remote versions
        self.phase: Phase = "syncing"
        self.failure: Failure | None = None
        self._is_exhaustive = False
        self._choices = Choices(state, setup.rules, setup.followed, setup.keep_followed)
        if state.setting(IDENTITY, int, 0) != folder.identity():
            self._begin_anew(state.remote.top or setup.top)
            state.reset_local()
            state.set_setting(IDENTITY, folder.identity())
        advance, self._outcomes = self._progress.advance, Outcomes(env.clock)
        api, transfers = _connected(setup, state, advance)
        self._scanner = Scanner(env, state, folder, self._jobs(SUMS_AT_ONCE), self._choices)
        self._follower = follower.Follower(env, state, api, setup.rules, self._choices)
        self._restless = transfers.restless
        parts = setup.device, self._scanner, transfers, self._outcomes, self._jobs(SUMS_AT_ONCE)
        name_max_bytes = marks.NAME_MAX_BYTES if setup.key else NAME_MAX_BYTES
        self._local = LocalSteps(env, state, folder, *parts, name_max_bytes=name_max_bytes)
        self._remote = RemoteSteps(state, api, self._follower, transfers, self._outcomes)
        sides = self._local, self._remote
        work = transfers, self._jobs(TRANSFERS_AT_ONCE, TRANSFERS_MAX), self._sums, advance
        self._executor = Executor(env, state, folder, api, self._follower, sides, *work)
        self._removals = MassRemovals(env.clock, state)
        self._damage = DamageFinder(state, folder)
        self._confirmations = Confirmations(env.clock, api, self._removals)
        self._erasures = Erasures(state, api, self._local.trash)
        self._delay = RemovalDelay()
        self._crossings = Crossings(env.clock, state, self._outcomes, setup.finder)
        self._remote.destination_of = lambda step: self._crossings.of(step).destination
        self._team_modes = TeamModes(state, folder, self._scanner)
        self._saves = DoubtfulSaves(state, folder, api)
        self._unexplained_files = Unexplained()
        self._possible_copies: list[tuple[Seen, Arrival]] = []
        self._planned: list[Step] = []
        self._has_backlog = False
        self._held: set[Step] = set()
        self._held_moves: set[Step] = set()
        if state.setting(RULES, bytes, b"") != setup.rules.fingerprint:
            state.set_setting(RULES, setup.rules.fingerprint)
            self._follower.list_all_soon()
        self._follower.list_all_after_upgrade()
        for key, name in state.dirty():  # the last process may have listed them only once
            if state.synced(Spot((key, name))) is not None:
                self._scanner.doubt(Place((state.pairs[key].keys[LOCAL], name)))
        for pair in state.pairs.values():  # and may have ended before it saw its own move
            match pair.moving:
                case side, (key, name) if side == LOCAL and key in state.pairs:
                    self._scanner.expect(
                        Place((state.pairs[key].keys[LOCAL], name)), pair.keys[LOCAL]
                    )
        transfers.clear_staging()

    def _jobs(self, at_once: int, most: int = SUMS_MAX) -> Jobs:
        return Jobs(self._nursery, at_once, most, self._wake)

    # -- from outside

    def hint(self, paths: Iterable[bytes]) -> None:
        """See `Scanner.hint`."""
        self._scanner.hint(paths)
        self._follower.is_due |= not self._follower.may_change  # new rights are not in the feed
        self._wake()

    def renamed(self, renames: Iterable[tuple[bytes, bytes]]) -> None:
        """See `Scanner.renamed`."""
        self._scanner.renamed(renames)

    def check_all(self) -> None:
        """Scan everything, read the feed, and try again what has failed."""

        def order() -> None:
            self._scanner.scan_all_soon()
            self._outcomes.retry_all()
            self._restless.retry_all()
            self._confirmations.ask_soon()
            self._follower.is_due = True

        self._order(order)

    def confirm(self, numbers: Sequence[int], top: int = 0, changes: Sequence[int] = ()) -> None:
        """Allow so many of the removals and changes that wait, and the folder that was offered."""
        self._accepted = top
        self._order(lambda: self._removals.confirm(numbers, changes))

    def undo(self) -> None:
        """Copy back the files whose removal or change waits."""
        self._is_undoing, self.phase = True, "syncing"
        self._state.set_setting(UNDOING, True)
        self._wake()

    def drop_caches(self) -> None:
        self._state.drop_caches()

    def _order(self, order: Callable[[], None]) -> None:
        self._orders.append(order)
        self._is_exhaustive = False
        self.phase = "syncing"
        self._wake()

    def _wake(self) -> None:
        self._woken.set()

    # -- rounds

    async def run(self, *, once: bool = False) -> None:
        """Sync until cancelled; with `once`, until nothing more can be done."""
        self._nursery.start_soon(self._listen)
        failures = 0
        while True:
            self._woken = trio.Event()
            try:
                phase, sleep_s = await self._round(is_watched=not once)
                self.failure = None
                failures = 0
            except Failure as failure:
                self.failure, self._follower.is_due = failure, True
                phase = "offline" if failure.retryable else "stopped"
                failures += 1
                if self._has_share_ended:
                    self._removals.set_wary(True)
                sleep_s = backoff.delay_s(failures, first_s=OFFLINE_S, most_s=OFFLINE_MAX_S)
                self._progress.restart()
                await self._scanner.scan()  # so that the status names what is not synced
                self._plan()
                await self._crossings.note(self._planned)
                sleep_s = min(
                    sleep_s, max(OFFLINE_S, self._scanner.next_due() - self._clock.monotonic())
                )
            await self._state.commit()
            self.phase = "syncing" if self._orders else phase
            self._setup.report(self.status)
            if once and self.phase != "syncing":
                return
            with self._clock.move_on_after(sleep_s):
                await self._woken.wait()

    @property
    def _has_share_ended(self) -> bool:
        is_gone = self.failure is not None and self.failure.detail == TOP_GONE
        return is_gone and self._setup.is_share

    async def _round(self, *, is_watched: bool) -> tuple[Phase, float]:
        """Returns the phase, and for how long nothing is due."""
        clock, state = self._clock, self._state
        while self._orders:
            self._orders.pop(0)()
        self._setup.folder.identity()
        self._choices.neighbours = self._setup.neighbours()
        await self._catch_up()
        self._follow_choices()
        if self._scanner.scans_all_next:
            self._local.trash.review_soon()
            self._erasures.ask_soon()
        await self._erasures.follow()
        self._local.trash.check()
        if not is_watched and state.local.detached:  # no event says where it went
            self._scanner.scan_all_soon()
        await self._scanner.scan(has_backlog=self._has_backlog)
        await self._follower.copy_moves.pin()
        began_s = clock.monotonic()
        due = self._plan()
        planning_s = clock.monotonic() - began_s
        due = await self._reviewed(due)
        self._progress.follow(due, began_s)
        is_looking = any(tree.incomplete or tree.detached for tree in state.trees)
        self._is_exhaustive = not (is_looking or self._orders or self._local.trash.is_busy)
        if due:
            self.phase = "syncing"  # on a slow link this round may take long
        if self._is_undoing and not self._scanner.is_busy and not self._follower.is_due:
            self._is_undoing = False
            state.set_setting(UNDOING, False)
            if remains := self._removals.undo():
                await self._executor.run(remains, math.inf)
            return "syncing", 0.0
        is_settled = not (self._scanner.is_busy or self._follower.is_due or self._is_undoing)
        if is_settled:
            await self._executor.tidy(self._planned)
        tried = await self._carry_out(due, max(ROUND_S, 20 * planning_s))
        await self._remote.open_as_here()
        outdated = (
            one for one in tried if isinstance(one, Upload) and self._restless.needs_copy(one)
        )
        self._scanner.hint(state.local.path(one.at.local) for one in outdated)
        self._has_backlog = len(tried) >= BACKLOG_STEPS
        if tried or self._follower.is_due:
            return "syncing", 0.0
        if due or self._scanner.is_busy:
            await clock.sleep(2 * planning_s)  # a large backlog of jobs must not keep it planning
        sleep_s = self._seconds_until_due()
        is_trying = any(
            not isinstance(one, Wait) and not self._problem(one) for one in self._planned
        )
        if is_trying or not is_settled or self._scanner.is_busy or self._local.trash.is_busy:
            return "syncing", sleep_s
        self._rest()
        if self._planned or self._scanner.pending():
            return "incomplete", sleep_s
        self._restless.forget_all()
        return "synced", sleep_s

    async def _reviewed(self, due: list[Step]) -> list[Step]:
        """Correct the plan by what only the cluster or the other engines know."""
        if await self._follower.copy_moves.follow_edited(self._possible_copies):
            due = self._plan()
        if await self._saves.check_crossed(due, self._unexplained_files, self._crossings):
            due = self._plan()
        if await self._saves.check(due, self._unexplained_files):
            due = self._plan()
        if not self._is_undoing and await self._confirmations.ask():
            due = self._plan()
        replaced = self._saves.replaced_spots()
        self._held_moves = moves = await self._moves_among_held()
        if moves:
            admitted = await self._crossings.admit([*due, *moves], replaced)
            if not all(self._crossings.of(step).has_arrived for step in moves):
                return [step for step in admitted if step not in moves]
            self._removals.confirm([0, len(moves)])
            due = self._plan()
        await self._confirmations.tell(due)
        return await self._crossings.admit(due, replaced)

    async def _moves_among_held(self) -> set[Step]:
        """Return the held removals of files if all are moves into shares.

        Once these have arrived, they are no mass removal. One out of a share is, for colleagues.
        """
        held = {step for step in self._removals.held[REMOTE] if isinstance(step, RemoveFile)}
        if self._setup.is_share or self._is_undoing or not held:
            return set()
        moves = await self._crossings.moves_among(held)
        return moves if moves == held else set()

    async def _carry_out(self, due: list[Step], seconds: float) -> list[Step]:
        """Returns the steps that were tried. Folders get their modes before they may move."""
        self._follow_modes()
        self._team_modes.prepare(due)
        tried = await self._executor.run(due, seconds)
        self._follow_modes()
        self._removals.count(tried)
        return tried

    def _follow_modes(self) -> None:
        self._team_modes.follow()
        self._local.make_private()

    def _seconds_until_due(self) -> float:
        due_s = min(
            self._scanner.next_due(),
            self._outcomes.next_due(),
            self._confirmations.due_s,
            self._delay.due_s,
            self._crossings.due_s,
        )
        left_s = min(due_s - self._clock.monotonic(), self._local.trash.seconds_until_due())
        return max(SLEEP_MIN_S, left_s)

    def _follow_choices(self) -> None:
        if self._choices.save():
            self._scanner.hint([b""])
            self._follower.is_due = True

    def _plan(self) -> list[Step]:
        """Returns the steps that are due."""
        self._follow_choices()
        self._planned = []  # or two large plans are in memory
        planning = planner.Planner(self._state, self._sums, self._remote.unmovable)
        plan = planning.plan()
        self._unexplained_files = planning.unexplained_files
        self._possible_copies = planning.possible_copies
        self._state.set_clean(plan.clean_spots, plan.clean_pairs)
        steps = self._restless.with_running_uploads(self._saves.corrected(plan.steps))
        if self._follower.lacks_own_changes:  # a round has failed, and the plan is for the status
            steps = [s if changes_cluster(s) or isinstance(s, Wait) else Wait(s.at) for s in steps]
        outcomes = self._outcomes
        self._planned = steps
        if not self._follower.may_change:
            self._planned = [undone(s) if self._is_view_only(s) else s for s in steps]
            steps = [step for step in self._planned if not self._is_view_only(step)]
        outcomes.keep_only([*self._planned, *self._crossings.renames.values()])
        steps = self._removals.admit(steps, self._damage.find(steps, planning.local_moves))
        if self._setup.is_share:
            steps = self._delay.admit(steps, self._clock.monotonic())
        self._held = {step for held in self._removals.held for step in held}
        return [step for step in steps if not isinstance(step, Wait) and outcomes.is_due(step)]

    def _is_view_only(self, step: Step) -> bool:
        if self._follower.may_change or not changes_cluster(step):
            return False
        places = step.at, getattr(step, "to", step.at)
        return not all(self._follower.may_change_in(at.keys[REMOTE]) for at in places)

    def _rest(self) -> None:
        """Forget what was needed only while there was work."""
        self._progress.restart()
        self._removals.set_wary(False)
        self._state.tidy_made()
        self._state.tidy_begun()
        self._state.saved_there.clear()
        self._state.saved_here.clear()
        self._state.saved_with_events.clear()
        if not self._planned:
            self._sums.clear()
            self._crossings.rest()
            self._remote.unmovable.clear()
            self._state.in_the_way.clear()
            self._state.tidy_notes()
        if self._clock.monotonic() - self._tidied_s > TIDY_S:
            self._tidied_s = self._clock.monotonic()
            if not self._planned:
                self._state.tidy_bases()

    async def _listen(self) -> NoReturn:
        """Wake the rounds when the cluster has news, or cannot be reached."""
        while True:
            await self._followed.wait()
            try:
                await self._follower.wait()
            except Failure:
                await self._clock.sleep(OFFLINE_S)  # the round finds out what is wrong
            self._followed, self._follower.is_due = trio.Event(), True
            self._wake()

    # -- restores

    async def _catch_up(self) -> None:
        state, followed = self._state, self._followed
        if state.setting(DOUBTED, bool, False):
            self._follower.is_due = True
            await self._find_top_again()
        try:
            await self._follower.catch_up()
        except Failure as failure:
            if failure.detail not in ("other_history", TOP_GONE):
                raise
            if failure.detail == TOP_GONE:
                await self._find_top_again(failure)
            else:
                self._begin_anew(state.remote.top)
                await self._find_top_again()
            await self._follower.catch_up()
        self._offered = 0
        self._setup.remember(
            state.remote.top, state.setting(follower.PATH, bytes, self._setup.path)
        )
        followed.set()

    async def _find_top_again(self, gone: Failure | None = None) -> None:
        """Raises Failure unless the top's path leads to the top, or the user accepts another."""
        state = self._state
        top, path = state.remote.top, state.setting(follower.PATH, bytes, self._setup.path)
        # Anybody can share a folder by the same name, so a share has no replacement.
        found = [id for id in await self._setup.find(path) if id == top or path.startswith(b"/")]
        if gone is not None and (top in found or len(found) != 1):
            raise gone
        offered = found[0] if top not in found and len(found) == 1 else top
        if top not in found and offered != self._accepted:
            self._offered = offered
            text = "the cluster's folder may not be the one that was synced; your files stay"
            raise Failure(Code.ERRNO, f"{text}. `dfs drive confirm` goes on, and deletes nothing")
        if offered != top:
            self._begin_anew(offered)
        state.set_setting(DOUBTED, False)

    def _begin_anew(self, top: int) -> None:
        state = self._state
        state.forget_history()
        state.saved_there.clear()
        self._choices.unbind()
        state.set_setting(PINNED, {})
        state.remote.reset(Remote(top, top))
        state.set_pair(TOP, Pair((TOP, top), Spot((0, b""))))
        state.set_setting(STAMP, Stamp(self._setup.env.random.token(16).hex(), 0, 0))
        state.set_setting(REPAIRS, -1)
        state.set_setting(follower.CURSOR, "")
        state.set_setting(DOUBTED, True)
        self._sums.clear()

    # -- status

    def _problem(self, step: Step) -> str:
        if isinstance(step, Wait):
            return step.reason
        if self._is_view_only(step):
            return VIEW_ONLY
        if step in self._held and step not in self._held_moves:
            return HELD
        if step in self._removals.steps_of_changes:
            return HELD_CHANGE
        reason = self._crossings.problem(step)
        return reason or self._outcomes.reason(step) or self._restless.reason(step)

    def status(self) -> Status:
        """Describe the last plan."""
        problems = [(step, self._problem(step)) for step in self._planned]
        files = all_unsynced(self._state, problems, is_at_rest=self.phase == "incomplete")
        for path, is_restless in self._scanner.pending().items():
            reason = KEEPS_CHANGING if is_restless else "is being looked at"
            files.setdefault(path, Unsynced(path, reason, is_restless))
        due = [step for step, problem in problems if not problem]
        left = self._progress.left(
            due, self._setup.transport.in_flight_bytes(), self._clock.monotonic()
        )
        message = self.failure.message if self.failure else ""
        if self.failure and self.failure.code is Code.UNAUTHENTICATED:
            message += "; `dfs drive login` again"
        if self._has_share_ended:
            message = ENDED
        numbers, done = self._removals.numbers(), self._progress.done_bytes
        phase = self.phase
        if phase in ("synced", "incomplete") and not all(one.is_problem for one in files.values()):
            phase = "syncing"  # an event has come since the last round
        return Status(
            phase,
            message,
            list(files.values()),
            numbers,
            done,
            *left,
            self._offered,
            conflicts=self._state.conflict_copies(),
            is_exhaustive=self._is_exhaustive,
            held_changes=[len(held) for held in self._removals.held_changes],
        )
