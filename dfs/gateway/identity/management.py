"""What `dfs user` and the administrators' pages do with accounts. All methods raise Failure."""

from typing import Any

from msgspec.structs import replace

from dfs.client import Client
from dfs.gateway.accounts.accounts import Account, Role
from dfs.gateway.accounts.registry import Registry, home_names, refusal
from dfs.gateway.accounts.system_users import Machine
from dfs.gateway.identity.own_keys import OwnKeys
from dfs.gateway.identity.providers import Providers
from dfs.gateway.s3.auth.accounts import follow, release, withdraw
from dfs.gateway.s3.auth.keys import Keys
from dfs.runtime import Env

NO_SECOND_FACTOR = {"factor": "", "factor_offered": "", "recovery": ()}
ENABLED = {"enabled": True, "is_suspended": False}


def _needs_home(account: Account) -> bool:
    return account.enabled and account.role != "guest"


class People:
    """The accounts of a cluster. `values` are fields of an account and `full_name`."""

    def __init__(self, env: Env, client: Client, machine: Machine) -> None:
        self.registry, self.machine = Registry(env, client, machine), machine
        self.accounts, self.keys = self.registry.accounts, Keys(env, client)
        self.own_keys = OwnKeys(env, client, self.accounts)
        self.providers = Providers(env, client)

    async def checked(self, groups: str | None = None, **given: Any) -> dict[str, Any]:
        """Return the fields that are not None. `groups` has commas; a new name makes a group."""
        values = {name: value for name, value in given.items() if value is not None}
        if self.machine.rules and (groups is not None or "name" in values):
            raise refusal('with people = "system" names and groups are the machine\'s: use usermod')
        if (email := values.get("email")) and not ("@" in email and email.isprintable()):
            raise refusal(f"{email!r} is no e-mail address: give one such as ann@example.org")
        if "full_name" in values:
            values["full_name"] = self.accounts.full_names.checked(values["full_name"])
        if values.get("home"):
            home_names(values["home"])
        if groups is not None:
            names = filter(None, map(str.strip, groups.split(",")))
            values["groups"] = tuple(
                dict.fromkeys([await self.registry.gid_for(one) for one in names])
            )
        return values

    async def create(
        self, name: str, role: Role, uid: int | None, values: dict[str, Any]
    ) -> Account:
        """Make an account and its home."""
        values = dict(values)
        full_name = values.pop("full_name", "")
        draft = await self.registry.draft(name, role, uid)
        in_s3 = await self.keys.users.read(str(draft.uid))
        home, email = "" if role == "guest" else f"/home/{name}", in_s3.email if in_s3 else ""
        account = replace(draft, **{"home": home, "email": email} | values)
        await self._must_be_free_in_s3(account.uid, name, values.get("email", ""))
        await self.registry.add(account)
        await self.accounts.full_names.set(account.uid, full_name)
        await follow(self.keys, self.accounts, account.uid)
        return account

    async def change(self, old: Account, values: dict[str, Any]) -> Account:
        """A new password logs out the account's browsers.

        A guest who becomes a user gets a home, and so does a leaver who is enabled again.
        """
        values = dict(values)
        full_name = values.pop("full_name", None)
        account = replace(old, **values)
        if _needs_home(account) and not _needs_home(old) and not account.home:
            account = replace(account, home=values.setdefault("home", f"/home/{account.name}"))
        new = {key: value for key, value in values.items() if value != getattr(old, key)}
        await self._must_be_free_in_s3(old.uid, new.get("name", ""), new.get("email", ""))
        if "home" in values:
            await self.registry.make_home(account)
        if "email" in new or values.get("password"):  # a link may have gone to the wrong person
            values = values | {"invitation": ""}
        await withdraw(self.keys, old, account)
        await self.accounts.set(account.uid, **values)
        await withdraw(self.keys, old, account)  # the person may have made a key meanwhile
        if full_name is not None:
            await self.accounts.full_names.set(account.uid, full_name)
        if values.get("password"):
            await self.registry.sessions.end_all(account.uid)
        await follow(self.keys, self.accounts, account.uid)
        return account

    async def disable(self, uid: int) -> None:
        await self.accounts.set(uid, enabled=False, is_suspended=False, invitation="")
        await follow(self.keys, self.accounts, uid)
        await self.registry.sessions.end_all(uid)

    async def delete(self, uid: int) -> list[str]:
        """Its files stay. Returns a line for each damaged record that was skipped."""
        await self.disable(uid)
        await release(self.keys, uid)
        await self.providers.unlink(uid=uid)
        return await self.registry.remove(uid)

    async def _must_be_free_in_s3(self, uid: int, name: str, email: str) -> None:
        """Policies and grants find users by name and address, so these must mean nobody else."""
        holders = await self.keys.uids_of(name) if name else []
        if name.startswith("uid-") and name[4:].isascii() and name[4:].isdecimal():
            holders.append(int(name[4:]))
        if others := [one for one in holders if one != uid]:
            remedy = f"choose another name, or --uid {others[0]} if it is the same person"
            raise refusal(f"in S3 the name {name} means uid {others[0]}: {remedy}")
        if (other := await self.keys.uid_by_email(email)) not in (None, uid):
            raise refusal(f"in S3 {email} is the address of uid {other}: choose another one")
