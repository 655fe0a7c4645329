"""Makes and removes accounts and groups, with their numbers and home directories.

New uids and gids come from one range. Each leaves a document at `numbers/N`, which stays, so that
no newcomer inherits files.
"""

import os
import re
import stat

from dfs.admin import spreading
from dfs.admin.volumes import Terms
from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.files.documents import Documents
from dfs.files.records.upkeep import Records
from dfs.files.user_files import Files
from dfs.gateway.accounts.accounts import NUMBERS_FOLDER, Account, Accounts, Role
from dfs.gateway.accounts.favourites import Favourites
from dfs.gateway.accounts.groups import Group
from dfs.gateway.accounts.notices import Notices
from dfs.gateway.accounts.sessions import Sessions
from dfs.gateway.accounts.shares import Shares
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.accounts.tokens import Tokens
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import EXECUTE, READ, may
from dfs.runtime import Env

TEAMS = "teams"  # `teams/INODE` has the gid of a team folder
NUMBERS = range(70_000, 100_000)
_NAME = re.compile(r"[a-z_][a-z0-9_.-]{0,31}")


def refusal(text: str) -> Failure:
    """Return the error for an administrator's invalid request."""
    return Failure(Code.CONFIG, text)


def home_names(home: str) -> list[bytes]:
    """Return the components of a home's path. Raises Failure for a path that cannot be one."""
    names = [name for name in os.fsencode(home).split(b"/") if name]
    is_odd = any(name in (b".", b"..") or name.startswith(HIDDEN) for name in names)
    if is_odd or not home.startswith("/") or not home.isprintable() or ":" in home:
        raise refusal(f"{home!r} cannot be used: give a path of the cluster, such as /home/ann")
    return names


class Registry:
    """The work of administrators. All methods raise Failure."""

    def __init__(self, env: Env, client: Client, machine: Machine) -> None:
        self.accounts = Accounts(env, client, machine)
        self.sessions, self.tokens = Sessions(env, client), Tokens(env, client)
        self.shares = Shares(env, client)
        self.notices = Notices(env, client, self.accounts)
        self.favourites = Favourites(env, client)
        self.teams = Documents(env, client, int, TEAMS)
        self._numbers = Documents(env, client, str, NUMBERS_FOLDER)
        self._env, self._client, self._machine = env, client, machine

    @property
    def files(self) -> Files:
        """The files as root, for steps that begin now. A gateway outlives its sessions."""
        return Files(self._env, self._client, ROOT)

    async def named(self, name: str) -> Account:
        """Return the account with that name."""
        account = await self.accounts.by_name(name)
        if account is None:
            raise refusal(f"there is no account {name!r}: `dfs user list` shows all")
        return account

    async def check_name(self, name: str) -> None:
        """Refuse a name that a new account cannot have."""
        if not self._machine.rules:
            _check_spelling(name, "; the full name may have any letters")
        if await self.accounts.by_name(name) is not None:
            raise refusal(f"there is an account {name} already: `dfs user set` changes it")

    async def draft(self, name: str, role: Role, uid: int | None = None) -> Account:
        """Return an account that is not stored yet. A system user keeps uid and gid."""
        await self.check_name(name)
        user = await self._machine.user(name)
        if user is not None and uid in (None, user.uid):
            return Account(user.uid, name, user.gid, user.groups, role)
        if self._machine.rules:
            raise refusal(f'this machine has no such user {name!r}, and people = "system": add it')
        uid = await self.new_number(name) if uid is None else uid
        return Account(uid, name, uid, role=role)

    async def add(self, account: Account) -> None:
        """Store an account, and make its home if that is missing."""
        if account.uid == 0:
            raise refusal("uid 0 cannot log in: make an account with another name and uid")
        taken = refusal(f"uid {account.uid} has an account already: `dfs user list` shows it")
        if await self.accounts.find(account.uid) is not None:
            raise taken
        await self.make_home(account)
        if account.uid in NUMBERS:
            await self._numbers.add(str(account.uid), account.name)
        if not await self.accounts.add(account):
            raise taken

    async def make_home(self, account: Account) -> None:
        """Make the home, with mode 0700. A directory that exists stays as it is."""
        names, files = home_names(account.home or "/"), self.files
        found, is_new = await self.make_folder(account.home or "/", 0o700)
        if is_new:
            await files.give(found.inode, account.uid, account.gid)
        await files.commit()
        if is_new or not names or found.uid == account.uid:
            return
        is_namesakes = found.uid != 0 and names[-1] == os.fsencode(account.name)
        if is_namesakes or not may(found, account.credentials, READ | EXECUTE):
            remedy = "move it away, or choose another --home"
            if found.uid and await self.accounts.find(found.uid) is None:
                if account.home == f"/home/{account.name}":
                    remedy = f"run `dfs user hand-over {account.name}`, {remedy}"
                remedy += f"; for the same person, create the account with --uid {found.uid}"
            raise refusal(f"{account.home} exists and belongs to uid {found.uid}: {remedy}")

    async def make_folder(self, path: str, mode: int) -> tuple[Attributes, bool]:
        """Return a directory, and whether it was missing. Those above it get mode 0755.

        In a spread directory it is made as a volume.
        """
        names, is_new, files = home_names(path), False, self.files
        found = await files.attributes(self._client.root_inode)
        for depth, name in enumerate(names, 1):
            child = await files.child(found.inode, name)
            is_new, wanted = child is None, mode if depth == len(names) else 0o755
            if is_new and (placed := await spreading.place_in(self._client, found.inode)):
                own = b"/" + b"/".join(names[:depth])
                root = await spreading.create(self._client, own, placed, mode=wanted, terms=Terms())
                child = await files.attributes(root)
            found = child or await files.make_directory(found.inode, name, wanted)
            if not stat.S_ISDIR(found.mode):
                raise refusal(f"a file conflicts with {path}: choose another path")
        return found, is_new

    async def remove(self, uid: int) -> list[str]:
        """Remove an account with its sessions, tokens and shares. Its files stay.

        Returns a line for each damaged record that was skipped.
        """
        await self.accounts.set(uid, enabled=False)
        records = Records(self._client)
        await records.forget_account(uid)
        await self.accounts.remove(uid)
        return records.skipped

    async def gid_for(self, name: str) -> int:
        """Return the gid of a group's name or number. An unknown name becomes a new group."""
        gid = await self.accounts.groups.gid_of(name)
        if gid is None:
            _check_spelling(name)
            gid = await self.new_number(name)
            await self.accounts.groups.documents.add(str(gid), Group(name))
        return gid

    async def new_number(self, name: str) -> int:
        """Return a number that no user and no group has had."""
        used = set(await self._numbers.names())
        for number in (one for one in NUMBERS if str(one) not in used):
            is_known = await self._machine.user(number) or await self._machine.group(number)
            if not is_known and await self._numbers.add(str(number), name):
                return number
        raise refusal(f"all numbers up to {NUMBERS[-1]} were used: choose one with --uid")


def is_login_name(name: str) -> bool:
    return bool(_NAME.fullmatch(name))


def _check_spelling(name: str, hint: str = "") -> None:
    if not is_login_name(name):
        rule = "up to 32 of a-z, 0-9, _ . and -, with a letter first"
        raise refusal(f"{name!r} cannot be a name: use {rule}{hint}")
