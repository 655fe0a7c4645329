"""Saves edited texts, and merges what is changed from elsewhere. One gateway does that for a log.

A save is logged before its rename, which replaces only the version that the log knows. So a gateway
that takes over recognises the file, and merges nothing twice. Each entry of a saver counts only if
no other saver has added one since it looked.

A program that has the file open appends to the replaced one. So replaced files are kept open and
watched. Typing that cannot be saved becomes a conflict copy, which only somebody gets who may know
the text.
"""

import errno
import logging
import os
from contextlib import suppress
from dataclasses import dataclass, field

import trio
from msgspec.structs import replace

from dfs.client import OpenFile, origin
from dfs.client.classes import translated
from dfs.client.shards.isolation import in_each_shard
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.files.replacing import FinalName
from dfs.files.user_files import CHANGE, Files, stamp_of
from dfs.gateway.accounts.notices import Notice
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.common.election import Turn
from dfs.gateway.common.rights import Node
from dfs.gateway.web import errors
from dfs.gateway.web.conditions import SaveOptions
from dfs.gateway.web.editing.calls import (
    ENTRIES_MAX,
    HISTORY_LETTERS_MAX,
    place_of,
    read_text,
    writable,
)
from dfs.gateway.web.editing.log import (
    TEXT_MAX_BYTES,
    Entry,
    Log,
    State,
    Style,
    permissions_of,
    plain,
)
from dfs.gateway.web.editing.operations import difference
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.parts import Parts
from dfs.gateway.web.saving import Destination
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Keep
from dfs.rules.namespace.permissions import READ
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

LOOK_S, TERM_S, SWEEP_S = 0.3, 6.0, 120.0
REST_NS, UNSAVED_MAX_NS = 10**9, 3 * 10**9
MISSING_S = 3.0  # for so long the name may lead to nothing, as while an editor saves
STUCK_S = 20.0
ORIGIN = "the editor"  # as the address in the audit trail
LEFT_NS = 60 * 10**9  # without a sign of a page, after which all have left


@dataclass
class _Task:
    """What the saver of a log holds."""

    log: Log
    turn: Turn
    watched: dict[int, OpenFile] = field(default_factory=dict)
    missing_s: float | None = None
    again_s: float = 0.0  # until then it rests, because nothing could be saved


class Saver:
    """One gateway's part in saving."""

    def __init__(self, parts: Parts) -> None:
        self._parts, self._env, self._client = parts, parts.env, parts.client
        self._root = Files(parts.env, parts.client, ROOT, lasts=True)
        self._tasks: dict[str, _Task] = {}
        self._swept_s = parts.env.clock.monotonic()
        self.job = Periodic(
            parts.env, "edited-texts", self._look_at_all, self._interval_s, starts_at_once=True
        )

    def _interval_s(self) -> float:
        return LOOK_S if self._tasks else 1.0

    async def _look_at_all(self) -> None:
        await in_each_shard(self._client, self._look_in)
        if self._env.clock.monotonic() > self._swept_s + SWEEP_S:
            self._swept_s = self._env.clock.monotonic()
            await in_each_shard(self._client, self._parts.edits.sweep)

    async def _look_in(self, shard: int) -> None:
        logs = self._parts.edits
        keys = await logs.heads_in(shard).names()
        keys += (key for key in self._tasks if logs.shard_of(key) == shard)
        async with trio.open_nursery() as nursery:
            for key in dict.fromkeys(keys):
                nursery.start_soon(self._look, key)

    async def _look(self, key: str) -> None:
        try:
            found, task = await self._parts.edits.find(key), self._tasks.get(key)
            if task is not None and (found is None or task.log.head.id != found.head.id):
                await self._unwatch(self._tasks.pop(key), ())
            if found is not None:
                turn = Turn.of(self._env, self._client, f"edit-{found.head.id}", TERM_S)
                task = self._tasks.setdefault(key, _Task(found, turn))
                task.log = found
                if found.state.has_ended:
                    await task.turn.end()
                    await self._parts.edits.remove(found)
                elif self._env.clock.monotonic() >= task.again_s and await task.turn.take():
                    await self._step(task)
        except Failure as failure:
            log.info("%s: an edited text is saved later: %s", self._env.name, failure.message)

    async def _append(self, task: _Task, seen: int, entry: Entry) -> bool:
        """Append, unless a saver has done so since its entry `seen`."""
        return await task.log.append(lambda state: entry if state.savers_number == seen else None)

    async def _step(self, task: _Task) -> None:
        head, state, now_ns = task.log.head, await task.log.catch_up(), self._env.clock.wall_ns()
        seen, file = state.savers_number, None
        with ignoring(errno.ENOENT, errno.ENOTDIR):
            _, _, file = await place_of(self._parts, head)
            task.log.storage_class = file.storage_class
        now_s = self._env.clock.monotonic()
        task.missing_s = None if file else task.missing_s or now_s
        if file is None:
            if now_s > (task.missing_s or now_s) + MISSING_S:
                await self._end(task, "The file was deleted, or another one has replaced it.")
        elif file.inode in state.attempts:
            stamp = state.attempts[file.inode].stamp
            await self._append(
                task, seen, Entry("saved", now_ns, stamp=stamp, permissions=permissions_of(file))
            )
        else:
            # What was appended to a replaced file is older than a change of this one.
            before = state.stamp, set(state.attempts)
            await self._take_appended(task, seen)
            state = task.log.state
            if (state.stamp, set(state.attempts)) != before:  # another saver has been at work
                return
            if stamp_of(file) != state.stamp:
                await self._merge(task, state.savers_number, file)
            else:
                await self._save_or_end(task, file, now_ns)

    async def _save_or_end(self, task: _Task, file: Attributes, now_ns: int) -> None:
        state = task.log.state
        has_left = now_ns > max(state.present_ns, state.typed_ns) + LEFT_NS
        if not state.unsaved:
            has_new_key = key_of(file.storage_class) not in (0, key_of(task.log.head.storage_class))
            if (
                has_left
                or has_new_key
                or 2 * state.number > ENTRIES_MAX
                or 2 * state.letters > HISTORY_LETTERS_MAX
            ):
                number = state.number
                await task.log.append(
                    lambda now: Entry("ended", now_ns) if now.number == number else None
                )
            return
        is_due = now_ns >= min(state.typed_ns + REST_NS, state.unsaved_ns + UNSAVED_MAX_NS)
        problem = await self._try_saving(task, file) if is_due else ""
        if problem and has_left:
            await self._end(task, problem)
        elif problem not in ("", state.problem):
            await self._append(task, state.savers_number, Entry("problem", now_ns, text=problem))

    # -- changes from elsewhere

    async def _merge(self, task: _Task, seen: int, file: Attributes) -> None:
        state, found = task.log.state, None
        with ignoring(errno.EOPNOTSUPP, errno.EISDIR, errno.EINVAL):
            if state.is_about(file):
                file, found = await read_text(self._root, file.inode)
        if found is None:
            await self._end(task, "The file was replaced by another one.")
            return
        # A save may have happened. The other program has begun with the text that is more alike.
        text, style = found
        for attempt in list(state.attempts.values()) if file.inode != state.stamp[0] else ():
            if _distance(state.text_after(attempt.upto), text) < _distance(state.base, text):
                await self._append(
                    task, seen, Entry("saved", self._env.clock.wall_ns(), stamp=attempt.stamp)
                )
                return
        steps = tuple(difference(state.base, text))
        merged = Entry(
            "merged", self._env.clock.wall_ns(), steps=steps, stamp=stamp_of(file), style=style
        )
        await self._append(task, seen, replace(merged, permissions=permissions_of(file)))

    async def _take_appended(self, task: _Task, seen: int) -> None:
        """Log what one of the replaced files has gained."""
        state = task.log.state
        await self._unwatch(task, (state.stamp[0], *state.replaced))
        for inode, (size_bytes, _) in list(state.replaced.items()):
            with ignoring(errno.ENOENT):
                old = await self._client.attributes(inode)
                more = min(old.size_bytes - size_bytes, TEXT_MAX_BYTES)
                if more > 0 and not old.nlink:  # with a name it is another file by now
                    data = bytes(await (await self._watch(task, inode)).read(size_bytes, more))
                    text, now_ns = (
                        plain(data.decode(state.style.encoding, "replace")),
                        self._env.clock.wall_ns(),
                    )
                    grown = Entry(
                        "appended", now_ns, stamp=(inode, 0), upto=size_bytes + len(data), text=text
                    )
                    await self._append(task, seen, grown)
                    return

    async def _watch(self, task: _Task, inode: int) -> OpenFile:
        if inode not in task.watched:
            task.watched[inode] = await self._root.open(inode)
        return task.watched[inode]

    async def _unwatch(self, task: _Task, but: tuple[int, ...]) -> None:
        for inode in [one for one in task.watched if one not in but]:
            await self._root.discard(0, b"", task.watched.pop(inode))

    # -- saving

    async def _editors(self, state: State) -> list[Principal]:
        """Return those who have typed, and then those who have only looked; the latest first."""
        uids = dict.fromkeys((*state.typists, *reversed(state.seen_ns)))
        accounts = [await self._parts.accounts.active(uid) for uid in uids]
        return [Principal(account) for account in accounts if account is not None]

    async def _try_saving(self, task: _Task, file: Attributes) -> str:
        """Save with the rights of the first editor who has them. Returns why that fails."""
        head, problem = task.log.head, "Nobody who has typed may change the file any more."
        for editor in await self._editors(task.log.state):
            try:
                folder, name, _ = await place_of(self._parts, head)
                node = await writable(self._parts, self._parts.finder(editor), folder, name)
                if stamp_of(node.attributes) == stamp_of(file) == task.log.state.stamp:
                    await self._save_for_typists(task, node)
                return ""
            except WebError as error:
                return error.message
            except Failure as failure:
                if failure.code is not Code.ERRNO:
                    raise
                if failure.errno == errno.ESTALE:  # the next look merges the change
                    return ""
                if failure.errno not in (errno.EACCES, errno.ENOENT):
                    return errors.logged(failure, "saving an edited text").message
        return problem

    async def _save_for_typists(self, task: _Task, node: Node) -> None:
        """The audit trail gets a record for each. Without any, only appended text is saved."""
        last, *others = task.log.state.typists or [ROOT.uid]
        async with self._parts.events.recording(ORIGIN, last):
            await self._save(task, node)
        await self._parts.share_rights.follow_hard_link(node)
        for uid in others:
            async with self._parts.events.recording(ORIGIN, uid):
                origin.note("save", node.directory, node.name, "together with others")

    def _destination(self, folder: Node, options: SaveOptions) -> Destination:
        files = Files(self._env, self._client, folder.caller_for(CHANGE), keep=Keep.ALONE)
        return Destination(folder, files, options, self._parts.uploads.leftovers)

    async def _save(self, task: _Task, node: Node) -> None:
        state, old, folder = task.log.state, node.attributes, Node(node.ancestry[:-1], node.rights)
        seen, upto, data = state.savers_number, state.number, state.style.written(state.text)
        if state.style.is_mixed:
            data = await self._with_own_line_ends(task, old) or data
        await self._parts.locks.require_free(folder.ancestry, node.name)
        to = self._destination(folder, SaveOptions(node.name))

        async def place() -> FinalName:
            now = await self._client.lookup(folder.inode, node.name)
            if stamp_of(now) != stamp_of(old):
                raise os_failure(errno.ESTALE)
            return FinalName(node.name, now, True, to.replacer(now))

        await self._watch(task, old.inode)
        async with await to.begin_replacing(old, to.leftovers.temporary_name) as new:
            await new.file.write(0, data)
            written = await new.finish()
            saving = Entry("saving", self._env.clock.wall_ns(), stamp=stamp_of(written), upto=upto)
            if not await self._append(
                task, seen, replace(saving, replaces=(old.inode, old.size_bytes))
            ):
                raise os_failure(errno.ESTALE)
            await new.publish(place)
            await to.files.commit()
        step = node.ancestry[-1]._replace(attributes=written)
        await self._parts.share_rights.follow(node, Node((*folder.ancestry, step), node.rights))

    async def _with_own_line_ends(self, task: _Task, old: Attributes) -> bytes | None:
        """Return the present text with the file's line ends; None if that is not its base."""
        state = task.log.state
        base, changes = state.base, [one.steps for one in state.unsaved]
        data = bytes(await (await self._watch(task, old.inode)).read(0, old.size_bytes))
        found = Style.read(data)
        return found[1].changed(data, changes) if found and found[0] == base else None

    async def _end(self, task: _Task, why: str) -> None:
        """End a log whose file cannot be saved. What is not saved goes into a copy first.

        While no copy can be saved either, the log stays.
        """
        state = task.log.state
        number, has_typing = state.changes[-1].number if state.changes else 0, bool(state.unsaved)
        if has_typing and (name := await self._save_copy(task)):
            why = f"{why} The text is in “{name}”."
        elif has_typing:
            await self._wait_for_space(task, f"{why} No copy can be saved either.")
            return
        ended = Entry("ended", self._env.clock.wall_ns(), text=why)
        await task.log.append(
            lambda now: None if now.changes and now.changes[-1].number != number else ended
        )

    async def _wait_for_space(self, task: _Task, problem: str) -> None:
        state, clock = task.log.state, self._env.clock
        task.again_s = clock.monotonic() + STUCK_S
        entry = Entry("problem", clock.wall_ns(), text=problem)
        if state.problem != problem and await self._append(task, state.savers_number, entry):
            name = task.log.head.name.decode(errors="replace")
            notice = Notice("unsaved", "", state.stamp[0], name, problem)
            await self._parts.notices.send(state.typists, notice)

    async def _save_copy(self, task: _Task) -> str:
        """Save in the home of the first person who may have the text, and can. Returns the name."""
        typist = next(iter(task.log.state.typists), ROOT.uid)
        for uid in await self._may_get_copy(task):
            account = await self._parts.accounts.active(uid)
            if account is not None and account.home:
                with suppress(WebError), ignoring(Code.ERRNO):
                    async with self._parts.events.recording(ORIGIN, typist):
                        return await self._save_in_home(task, Principal(account))
        return ""

    async def _may_get_copy(self, task: _Task) -> list[int]:
        """Return the typists and the owner, as far as they may read the file now.

        If it is gone, these are the last typist, who had that right when the text got its present
        form, and the owner, unless he has lost the folder.
        """
        state, holdings = task.log.state, self._parts.holdings
        with ignoring(errno.ENOENT, errno.ENOTDIR):
            _, _, file = await place_of(self._parts, task.log.head)
            if state.is_about(file):
                uids = (*state.typists, file.uid)
                nodes = {uid: await holdings.node_for(uid, file.inode) for uid in uids}
                return [uid for uid, node in nodes.items() if node and node.right_to(READ)]
        owner, folder = state.permissions[0], task.log.head.folder
        seen = await holdings.node_for(owner, folder)
        is_gone = not await self._parts.ancestries.path_of(folder)
        has_folder = is_gone or (seen is not None and seen.right_to(READ) is not None)
        return [*state.typists[:1], owner] if has_folder else state.typists[:1]

    async def _save_in_home(self, task: _Task, person: Principal) -> str:
        head, state = task.log.head, task.log.state
        data = state.style.written(state.text)
        stem, ending = os.path.splitext(head.name)
        name = stem[:200] + b" (conflict copy)" + ending[:16]
        home = await self._parts.finder(person).by_path(os.fsencode(person.account.home))
        to = self._destination(home, SaveOptions(name, "keep_both"))
        async with await to.begin_replacing(None, to.leftovers.temporary_name, mode=0o600) as new:
            if key_of(own := task.log.storage_class):
                shards = shard_of(head.folder), shard_of(home.inode)
                await new.protect_as(await translated(self._client, own, *shards))
            await new.file.write(0, data)
            await new.finish()
            shown = (await new.publish(to.place)).name.decode(errors="replace")
            await to.files.commit()
        notice = Notice("conflict", "", new.attributes.inode, shown)
        await self._parts.notices.send([person.account.uid], notice)
        return shown


def _distance(old: str, new: str) -> int:
    return sum(
        len(step) if isinstance(step, str) else max(0, -step) for step in difference(old, new)
    )
