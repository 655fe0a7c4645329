"""Queries single masters, whether they lead or not: for status commands and `dfs meta`.

The client library begins a session, looks for the leader and retries. Here each master is asked
once, and all at the same time. So a cluster without a majority still says how it is. Members that
the configuration does not name are asked where the others have them registered.
"""

import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass

import trio

from dfs import config
from dfs.config.key_file import Keyring
from dfs.errors import Code, Failure, first_failure
from dfs.messages.cluster import (
    ClusterStatus,
    GetClusterStatus,
    GetRepairStatus,
    GetStateDigest,
    MasterStatus,
    RepairStatus,
)
from dfs.net.rpc import Connection, Endpoint, Identity, connect
from dfs.net.rpc.admission import is_refusal
from dfs.net.rpc.wrong_cluster import check_master
from dfs.runtime import Env

ELECTION_S = 2.5  # for how long a running election is waited for
_AGAIN_S = 0.25


@dataclass(frozen=True)
class Answer:
    """The answer of one master. `status` is None if it could not be asked: `problem` says why.

    Only the leader reports `repair`. It is None if the leader was not asked, or could not answer:
    `repair_problem` says why.
    """

    address: str
    status: ClusterStatus | None
    problem: str = ""
    repair: RepairStatus | None = None
    repair_problem: str = ""
    code: Code | None = None  # of `problem`
    refuses_credential: bool = False  # as wrong, revoked, suspended or insufficient

    @property
    def leads(self) -> bool:
        """Whether this master says that it is the leader itself."""
        return self.status is not None and self.status.leader == self.status.master


def endpoint_of(env: Env, settings: config.Client) -> Endpoint:
    """For connections of the command line's own. Raises Failure(CONFIG) without a key."""
    keyring = Keyring.load(settings.key_file)
    identity = Identity("cli", os.getpid(), "", settings.shard)
    return Endpoint(env, keyring, identity, settings.rpc, settings.encrypt)


# -- all masters


async def ask_all(
    env: Env,
    settings: config.Client,
    timeout_s: float,
    *,
    digest: bool = False,
    repair: bool = False,
) -> list[Answer]:
    """Ask every master of the configuration, then the other members. Raises Failure(CONFIG).

    The answers are in that order. With `repair` the leader is asked about that, too.
    """
    endpoint = endpoint_of(env, settings)
    answers: dict[str, Answer] = {}

    async def talk(connection: Connection) -> tuple[ClusterStatus, RepairStatus | None, str]:
        message = GetStateDigest() if digest else GetClusterStatus()
        status = (await connection.call(message, timeout_s=timeout_s)).message
        if not (repair and status.leader == status.master):
            return status, None, ""
        try:
            received = await connection.call(GetRepairStatus(), timeout_s=timeout_s)
        except Failure as failure:  # the status is still good
            return status, None, failure.message
        return status, received.message, ""

    async def ask(address: str) -> None:
        try:
            status, repairs, problem = await converse(endpoint, address, talk)
            answers[address] = Answer(address, status, "", repairs, problem)
        except Failure as failure:
            answers[address] = Answer(
                address,
                None,
                failure.message,
                code=failure.code,
                refuses_credential=is_refusal(failure),
            )

    asked: list[str] = []
    addresses = list(dict.fromkeys(settings.masters))
    while addresses:
        async with trio.open_nursery() as nursery:
            for address in addresses:
                nursery.start_soon(ask, address)
        asked += addresses
        addresses = _unasked(list(answers.values()))
    return [answers[address] for address in asked]


def _unasked(answers: list[Answer]) -> list[str]:
    """The registered addresses of members that have not answered, and were not asked there."""
    view, asked = best_view(answers), [answer.address for answer in answers]
    heard = [answer.status.master for answer in answers if answer.status is not None]
    members = view.masters if view is not None else ()
    found = (m.address for m in members if m.id not in heard and m.address not in asked)
    return list(dict.fromkeys(found))


async def ask_patiently(
    env: Env, settings: config.Client, timeout_s: float, *, digest: bool = False
) -> list[Answer]:
    """Like `ask_all` with `repair`, but an election or a busy leader gets some time."""
    answers = await ask_all(env, settings, timeout_s, digest=digest, repair=True)
    until = env.clock.monotonic() + min(ELECTION_S, timeout_s)
    while _may_get_leader(answers) and env.clock.monotonic() < until:
        await env.clock.sleep(_AGAIN_S)
        answers = await ask_all(env, settings, timeout_s, digest=digest, repair=True)
    return answers


def _may_get_leader(answers: list[Answer]) -> bool:
    """Whether no leader serves, though enough masters may be running."""
    leader, view = leader_among(answers), best_view(answers)
    if leader is not None and leader.status is not None:
        return leader.status.lacks_lease
    if view is None:
        return any(answer.code is Code.TIMEOUT for answer in answers)
    answered = sum(answer.status is not None for answer in answers)
    return 2 * answered > len(view.masters) or named_leader(answers) is not None


def named_leader(answers: Iterable[Answer]) -> MasterStatus | None:
    """The master whom those of the highest term follow, and have a working link to."""
    answered = [answer.status for answer in answers if answer.status is not None]
    term, heard = max((s.term for s in answered), default=0), [s.master for s in answered]
    named = (m for s in answered if s.term == term for m in s.masters if m.id == s.leader)
    return next((m for m in named if m.reachable and m.id not in heard), None)


def leader_among(answers: Iterable[Answer]) -> Answer | None:
    """The leader: if several masters say that they lead, the one of the highest term."""
    leading = [answer for answer in answers if answer.leads]
    return max(leading, key=lambda a: a.status.term if a.status else 0, default=None)


def best_answer(answers: Iterable[Answer]) -> Answer | None:
    """The answer that counts for the group: the leader's, or else the one of the newest state."""
    answered = [answer for answer in answers if answer.status is not None]
    newest = max(answered, key=lambda a: a.status.applied_index if a.status else 0, default=None)
    return leader_among(answered) or newest


def best_view(answers: Iterable[Answer]) -> ClusterStatus | None:
    """The status in that answer."""
    best = best_answer(answers)
    return best.status if best is not None else None


def is_member(status: ClusterStatus, view: ClusterStatus | None) -> bool:
    """Whether the master with that status belongs to the group, according to `best_view`.

    A master that was removed, or is yet to be added, may run and answer, too.
    """
    return any(master.id == status.master for master in (view or status).masters)


# -- one master


async def leader_or_newest(env: Env, settings: config.Client, timeout_s: float) -> str:
    """The address of the master with the `best_answer`. Raises Failure(UNAVAILABLE) without one."""
    answers = await ask_all(env, settings, timeout_s)
    best = best_answer(answers)
    if best is None:
        raise no_master_answers(answers)
    return best.address


async def cluster_view(env: Env, settings: config.Client, timeout_s: float) -> ClusterStatus:
    """Ask the masters for their `best_view`. Raises Failure(UNAVAILABLE) without one."""
    answers = await ask_all(env, settings, timeout_s)
    view = best_view(answers)
    if view is None:
        raise no_master_answers(answers)
    return view


def credential_refusal(answers: Sequence[Answer]) -> Failure | None:
    """Return the error if no master has answered, and one has refused the credential."""
    refusing = next((answer for answer in answers if answer.refuses_credential), None)
    if refusing is None or best_answer(answers) is not None:
        return None
    return Failure(refusing.code or Code.UNAUTHENTICATED, refusing.problem)


def no_master_answers(answers: Iterable[Answer]) -> Failure:
    """The error that says why."""
    answers = list(answers)
    if refusal := credential_refusal(answers):
        return refusal
    problems = "; ".join(f"{answer.address}: {answer.problem}" for answer in answers)
    return Failure(Code.UNAVAILABLE, f"no master answers: {problems}")


async def conversing[R](
    env: Env,
    settings: config.Client,
    address: str,
    talk: Callable[[Connection], Awaitable[R]],
) -> R:
    """Run `talk` with a connection to that master. Raises the first Failure."""
    return await converse(endpoint_of(env, settings), address, talk)


async def converse[R](
    endpoint: Endpoint,
    address: str,
    talk: Callable[[Connection], Awaitable[R]],
    *,
    is_master: bool = True,
) -> R:
    """Run `talk` with a connection of its own. Raises the first Failure."""
    try:
        async with trio.open_nursery() as nursery:
            connection = await connect(endpoint, address, nursery)
            if is_master:
                check_master(connection.peer, address)
            said = await talk(connection)
            connection.close()
            nursery.cancel_scope.cancel()
            return said
    except* Failure as group:
        failure = first_failure(group)
    raise failure
