"""What people are notified of: one document for each person, at `notices/UID`, with the latest.

A notice has the name that its file had then. It gives no right to the file.
"""

from collections.abc import Iterable
from typing import Literal

import msgspec
from msgspec.structs import replace

from dfs.client import Client
from dfs.errors import Code, ignoring
from dfs.files.documents import Documents
from dfs.gateway.accounts.accounts import Accounts
from dfs.gateway.accounts.outbox import Outbox
from dfs.runtime import Env

KEPT, TEXT_MAX = 40, 200
Kind = Literal["share", "comment", "upload", "conflict", "unsaved"]


class Notice(msgspec.Struct, frozen=True, omit_defaults=True):
    """Something that `by` has done with a file. `count` says how often in a row."""

    kind: Kind
    by: str
    inode: int
    name: str
    text: str = ""
    time_ns: int = 0
    count: int = 1
    folder: int = 0  # of a file, which gets another inode when it is saved
    identity: int = 0  # of the file; without one, it is looked for by `folder` and `name`
    comment: str = ""  # its id
    alert: str = ""  # names a mass change. Its kind is "comment"

    @property
    def sentence(self) -> str:
        if self.alert:
            return f"Many files in “{self.name}” were damaged from the account of {self.by}"
        files = "A file was" if self.count == 1 else f"{self.count} files were"
        return {
            "share": f"{self.by} shared “{self.name}” with you",
            "comment": f"{self.by} commented on “{self.name}”",
            "upload": f"{files} uploaded to “{self.name}” through your link",
            "conflict": f"Your typing could not be saved, and is in “{self.name}”",
            "unsaved": f"Your typing in “{self.name}” is not saved yet",
        }[self.kind]


class Inbox(msgspec.Struct, frozen=True, omit_defaults=True):
    """A person's notices, the newest first. Those up to these times were seen, and mailed."""

    notices: tuple[Notice, ...] = ()
    seen_ns: int = 0
    mailed_ns: int = 0

    def adding(self, notice: Notice) -> Inbox:
        """Uploads that follow each other become one notice."""
        if notice.alert and any(one.alert == notice.alert for one in self.notices):
            return self
        last = self.notices[0] if self.notices else None
        notice = replace(notice, time_ns=max(notice.time_ns, last.time_ns + 1 if last else 0))
        is_alike = last and (last.kind, last.inode) == ("upload", notice.inode)
        if last and is_alike and notice.kind == "upload" and last.time_ns > self.seen_ns:
            return replace(self, notices=(replace(notice, count=last.count + 1), *self.notices[1:]))
        return replace(self, notices=(notice, *self.notices)[:KEPT])


class Notices:
    """The inboxes of all people."""

    def __init__(self, env: Env, client: Client, accounts: Accounts) -> None:
        self._env, self._client, self._accounts = env, client, accounts
        self.inboxes = Documents(env, client, Inbox, "notices")
        self.outbox = Outbox(env, client)

    async def inode_of(self, notice: Notice) -> int:
        """Return the notice's file; if that is gone, the one that has its name."""
        with ignoring(Code.ERRNO):
            if not notice.folder or (await self._client.attributes(notice.inode)).nlink:
                return notice.inode
        with ignoring(Code.ERRNO):
            return (await self._client.lookup(notice.folder, notice.name.encode())).inode
        return notice.inode

    async def send(self, uids: Iterable[int], notice: Notice, *, protect_as: int = 0) -> None:
        """Notify people, also by mail if that is set up and wanted. See `Documents.add`."""
        notice = replace(notice, text=notice.text[:TEXT_MAX], time_ns=self._env.clock.wall_ns())
        for uid in dict.fromkeys(uids):
            if (account := await self._accounts.active(uid)) is not None:
                await self.inboxes.put(
                    str(uid), lambda old: (old or Inbox()).adding(notice), protect_as=protect_as
                )
                if account.email and account.wants_mail:
                    await self.outbox.add("notices", uid)

    async def withdraw(self, uids: Iterable[int], comment: str) -> None:
        """Remove the notices of the comment with that id, since they quote it."""

        def without(inbox: Inbox) -> Inbox:
            return replace(
                inbox, notices=tuple(one for one in inbox.notices if one.comment != comment)
            )

        for uid in dict.fromkeys(uids):
            await self.inboxes.change(str(uid), without)

    async def of(self, uid: int) -> Inbox:
        return await self.inboxes.read(str(uid)) or Inbox()
