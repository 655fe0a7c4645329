"""The calls with which a page joins a log, sends its typing, and follows that of others.

Every call needs the right to read and replace the file as it is now. So viewers never get the log,
which has deleted text. A change names the `version` on which it was made, and is transformed over
those that have come since. Sending it again does no harm.

Typing puts a page's cursor after the change. A page sends its selection only if the news show
another one, or none: the cursor of a page that has vanished expires.
"""

import errno
import stat
from contextlib import aclosing
from typing import Annotated

from msgspec import Meta, Struct

from dfs.client import origin
from dfs.daemon import memory_budget
from dfs.errors import ignoring, os_failure
from dfs.files.content import Version
from dfs.files.user_files import Files, stamp_of
from dfs.gateway.common.mirror import must_be_source
from dfs.gateway.common.rights import Finder, Node
from dfs.gateway.web.api.files import FILE
from dfs.gateway.web.api.schemas import text_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.editing import operations
from dfs.gateway.web.editing.log import (
    FOLLOWED_MAX,
    LETTERS_MAX,
    TEXT_MAX_BYTES,
    Entry,
    Head,
    Log,
    State,
    Style,
    permissions_of,
)
from dfs.gateway.web.editing.operations import Step
from dfs.gateway.web.errors import RETRY, WebError, invalid
from dfs.gateway.web.parts import Parts
from dfs.messages.common import Attributes
from dfs.rules.namespace import saves
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import READ, WRITE

LOOK_S, WAIT_S = 0.1, 20
PRESENT_NS = 20 * 10**9  # how often a page is noted as open
ENTRIES_MAX, HISTORY_LETTERS_MAX = 20_000, 4 << 20  # of one log; the saver ends it at half of that
BEHIND_MAX, STEPS_MAX, ATTEMPTS = 2000, 1000, 5

PageId = Annotated[str, Meta(min_length=1, max_length=64)]
Place = Annotated[int, Meta(ge=0, le=2**31)]


class Joined(Struct):
    """The text of the log `edit_id`, at `version`."""

    edit_id: str
    version: int
    text: str


class Typed(Struct, forbid_unknown_fields=True):
    """A change of the text at `version`. A page has a random id, and counts its changes from 1."""

    version: int
    page: PageId
    serial: Annotated[int, Meta(ge=1, lt=2**53)]
    steps: Annotated[list[Step], Meta(max_length=STEPS_MAX)]


class Selected(Struct, forbid_unknown_fields=True):
    """A page's selection in the text at `version`, as anchor and head; null when it is closed."""

    version: int
    page: PageId
    selection: tuple[Place, Place] | None


class PageCursor(Struct):
    """Where somebody is in the text. Places count code points."""

    page: str
    name: str
    anchor: int
    head: int


class Changed(Struct):
    """A change, and the page that has made it; "" for one from elsewhere."""

    steps: list[Step]
    page: str


class News(Struct):
    """The changes up to `version`. `problem` says why saving waits, or why the log has ended."""

    version: int
    changes: list[Changed]
    is_saved: bool
    has_ended: bool
    problem: str
    people: list[str]
    file_id: str
    file_name: str = ""
    cursors: list[PageCursor] | None = None


async def writable(parts: Parts, finder: Finder, folder: int, name: bytes) -> Node:
    """Return the file that has a name now. Raises ENOENT, and EACCES unless it may be replaced."""
    for _ in range(ATTEMPTS):  # it may be saved meanwhile
        found = await parts.client.lookup(folder, name)
        parts.ancestries.remember(found.inode, folder, name)
        with ignoring(errno.ENOENT):
            node = await finder.by_id(found.inode)
            if (node.ancestry[-2].attributes.inode, node.name) == (folder, name):
                if Node(node.ancestry[:-1], node.rights).replacer(node.attributes) is None:
                    raise os_failure(errno.EACCES)
                node.caller_for(READ)
                return node
    raise os_failure(errno.ENOENT)


async def place_of(parts: Parts, head: Head) -> tuple[int, bytes, Attributes]:
    """Return the folder and name that a log's file has now, and the file. Raises ENOENT."""
    if not head.identity:
        return head.folder, head.name, await parts.client.lookup(head.folder, head.name)
    for _ in range(ATTEMPTS):  # it may be saved meanwhile
        holder = await parts.share_rights.identities.holder_of(head.identity)
        async with aclosing(parts.ancestries.to(holder)) as ancestries:
            async for ancestry in ancestries:
                name, file = ancestry[-1]
                is_backup = name != head.name and saves.is_temporary(name)
                if not is_backup and not any(step.name.startswith(HIDDEN) for step in ancestry):
                    return ancestry[-2].attributes.inode, name, file
    raise os_failure(errno.ENOENT)


async def read_text(files: Files, inode: int) -> tuple[Attributes, tuple[str, Style] | None]:
    """Return one version of a file, and its text if it can be edited."""
    version = await Version.of(
        files, await files.open(inode), lambda file: (0, min(file.size_bytes, TEXT_MAX_BYTES))
    )
    try:
        is_short = (size_bytes := version.attributes.size_bytes) <= TEXT_MAX_BYTES
        return version.attributes, Style.read(
            bytes(await version.read(0, size_bytes))
        ) if is_short else None
    finally:
        await version.close()


async def join(call: Call) -> Joined:
    must_be_source(call.parts.client)
    node, logs = await call.node(), call.parts.edits
    if not stat.S_ISREG(node.attributes.mode):
        raise WebError(409, "not_file", "That is no regular file.", "Name a file.")
    folder, name = node.ancestry[-2].attributes.inode, node.name
    for _ in range(ATTEMPTS):
        node = await writable(call.parts, call.finder, folder, name)
        await call.parts.locks.require_free(node.ancestry[:-1], name)
        identity = await call.parts.share_rights.identify(node)
        key = f"file-{identity}"
        log = await logs.find(key)
        if log is None:
            await _begin(call, key, node, identity)
        elif log.state.has_ended:
            await logs.remove(log)
        elif log.state.is_about(node.attributes) and await _note_present(call, log):
            origin.note_read(node.inode)
            memory_budget.take(8 * len(log.state.text))
            return Joined(f"{key}.{log.head.id}", log.state.number, log.state.text)
        else:
            await call.parts.env.clock.sleep(5 * LOOK_S)
    raise WebError(
        503, "busy", "The file has just changed.", "Try again in a moment.", headers=RETRY
    )


async def _begin(call: Call, key: str, node: Node, identity: int) -> None:
    parts, caller = call.parts, Node(node.ancestry[:-1], node.rights).replacer(node.attributes)
    heads = parts.edits.heads_in(parts.edits.shard_of(key))
    if len(await heads.names()) >= FOLLOWED_MAX:
        raise WebError(
            429, "too_many", "Too many texts are being edited.", "Try again later.", headers=RETRY
        )
    assert caller is not None
    file, found = await read_text(call.files(caller), node.inode)
    if found is None:
        text = f"Only text of up to {TEXT_MAX_BYTES >> 20} MiB in one encoding can be edited here."
        raise WebError(415, "no_text", text, "Download it instead.")
    head = Head(
        id=parts.env.random.token(16).hex(),
        time_ns=call.began_ns,
        folder=node.directory,
        name=node.name,
        stamp=stamp_of(file),
        permissions=permissions_of(file),
        style=found[1],
        text=found[0],
        identity=identity,
        storage_class=file.storage_class,
    )
    await heads.add(key, head, protect_as=file.storage_class)


async def _note_present(call: Call, log: Log) -> bool:
    """Returns False if the log has ended."""
    uid, now_ns = call.principal.account.uid, call.parts.env.clock.wall_ns()

    def present(state: State) -> Entry | None:
        is_due = state.seen_ns.get(uid, 0) + PRESENT_NS < now_ns
        return Entry("present", now_ns, uid) if is_due else None

    await log.append(present)
    return not log.state.has_ended


async def _log(call: Call) -> tuple[Log, Node]:
    must_be_source(call.parts.client)
    key, _, id = call.segments["edit_id"].partition(".")
    log = await call.parts.edits.find(key)
    if log is None or log.head.id != id:
        raise _ended()
    folder, name, _ = await place_of(call.parts, log.head)
    node = call.noted(await writable(call.parts, call.finder, folder, name))
    if not (await log.catch_up()).is_about(node.attributes):
        raise _ended()
    log.storage_class = node.attributes.storage_class
    return log, node


def _ended() -> WebError:
    return WebError(410, "ended", "This editing has ended.", "Open the file again.")


async def follow(call: Call) -> News:
    (log, node), clock, after = (
        await _log(call),
        call.parts.env.clock,
        call.number("after", 0, 2**62),
    )
    until_s = clock.monotonic() + call.number("wait", 0, WAIT_S)
    await _note_present(call, log)
    if after < log.state.joined.get(call.principal.account.uid, log.state.number):
        raise _ended()
    while (
        (await log.catch_up()).number <= after
        and not log.state.has_ended
        and clock.monotonic() < until_s
        and not await _is_renamed(call, node)
    ):
        await clock.sleep(LOOK_S)
    _, node = await _log(call)  # the rights may have changed meanwhile
    if not await call.is_still_allowed():
        raise _ended()
    since_ns = clock.wall_ns() - 2 * PRESENT_NS - WAIT_S * 10**9
    uids = [uid for uid, time_ns in log.state.seen_ns.items() if time_ns > since_ns]
    uids = [uid for uid in uids if await _is_still_editor(call, uid, node)]
    names = {uid: await call.parts.accounts.display_name(uid) for uid in uids}
    people, state = sorted([await call.parts.accounts.shown(uid) for uid in uids]), log.state
    changes = [Changed(list(one.steps), one.page) for one in state.changes if one.number > after]
    about = not state.unsaved, state.has_ended, state.problem, people, str(node.inode)
    cursors = [
        PageCursor(page, names[one.uid], one.anchor, one.head)
        for page, one in state.cursors.items()
        if one.uid in names and one.time_ns > since_ns
    ]
    return News(
        state.number,
        changes,
        *about,
        file_name=text_of(node.name),
        cursors=cursors,
    )


async def _is_renamed(call: Call, node: Node) -> bool:
    """Whether the file has lost the name that the page shows, if the page has said which."""
    shown = call.request.query.get("name")
    if shown is None:
        return False
    return shown != text_of(node.name) or not await call.finder.alike(node.directory, node.name)


async def select(call: Call) -> None:
    """A selection that does not fit is dropped. The page sends it again after the next news."""
    selected = await call.json(Selected)
    log, _ = await _log(call)
    uid = call.principal.account.uid

    def entry(state: State) -> Entry | None:
        selection = selected.selection
        oldest = max(state.joined.get(uid, state.number), state.number - BEHIND_MAX)
        if not oldest <= selected.version <= state.number < ENTRIES_MAX:
            return None
        if selection is not None:
            for change in state.changes:
                if change.number > selected.version:
                    anchor, head = (operations.moved(place, change.steps) for place in selection)
                    selection = anchor, head
            if max(selection) > len(state.text):
                return None
        return Entry("present", call.began_ns, uid, page=selected.page, selection=selection)

    await log.append(entry)


async def _is_still_editor(call: Call, uid: int, node: Node) -> bool:
    if uid == call.principal.account.uid:
        return True
    found = await call.parts.holdings.node_for(uid, node.inode)
    return found is not None and found.right_to(WRITE) is not None


async def type_in(call: Call) -> None:
    typed, (log, node) = await call.json(Typed), await _log(call)
    await call.parts.locks.require_free(node.ancestry[:-1], node.name)
    if any(isinstance(step, str) and ("\r" in step or "\0" in step) for step in typed.steps):
        raise invalid("The text has a carriage return or a NUL.", "End lines with a line feed.")

    def entry(state: State) -> Entry | None:
        if state.serials.get(typed.page, 0) >= typed.serial:
            return None
        steps, since = typed.steps, [one for one in state.changes if one.number > typed.version]
        is_full = state.number >= ENTRIES_MAX or state.letters >= HISTORY_LETTERS_MAX
        if is_full or len(since) > BEHIND_MAX or not 0 <= typed.version <= state.number:
            raise _ended()
        if not state.style.can_spell("".join(step for step in steps if isinstance(step, str))):
            encoding = state.style.encoding.upper().replace("CP125", "Windows-125")
            text = f"The file's encoding, {encoding}, lacks a letter that you have typed."
            raise invalid(text, "Save a copy, which is UTF-8.")
        for change in since:
            steps = operations.transformed(steps, change.steps)[0]
        try:
            length = len(operations.applied(state.text, steps))
        except ValueError:
            raise invalid("The change does not fit the text.", "Open the file again.") from None
        if length > max(LETTERS_MAX, len(state.text)):
            raise WebError(413, "too_large", "The text would be too long.", "Download it instead.")
        about = call.principal.account.uid, tuple(steps), typed.page, typed.serial
        return Entry("typed", call.parts.env.clock.wall_ns(), *about)

    await log.append(entry)
    if log.state.serials.get(typed.page, 0) < typed.serial:
        raise _ended()


_EDIT, _FOLLOWING = API + "/edits/{edit_id}", {"after": int, "wait": int, "name": str}
ROUTES = (
    Route("POST", f"{FILE}/edit", join, "Edit a text together with others", Joined),
    Route("GET", _EDIT, follow, "The changes after a version", News, query=_FOLLOWING),
    Route("POST", _EDIT, type_in, "Change the text", body=Typed, status=204),
    Route("PUT", f"{_EDIT}/cursor", select, "Show others your cursor", body=Selected, status=204),
)
