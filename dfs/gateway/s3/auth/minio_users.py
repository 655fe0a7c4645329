"""Turns MinIO's users and service accounts into keys with policies. Pure.

The input is the zip of `mc admin cluster iam export`. No key gets more than it had in MinIO. What
cannot be kept is named.
"""

import io
import json
import zipfile
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import msgspec

from dfs.gateway.s3.auth import key_policies
from dfs.gateway.s3.auth.keys import is_key_name
from dfs.gateway.s3.auth.policy import actions, parser
from dfs.gateway.s3.auth.policy.operators import items, matches
from dfs.gateway.s3.auth.policy.parser import ARN, Statement
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.times import seconds_of

FILE_MAX_BYTES = 64 << 20
_NOT_AN_EXPORT = "that is no zip from `mc admin cluster iam export`"
_OF_MINIO = ("admin:", "kms:")  # actions of its administration


class _User(msgspec.Struct, rename="camel"):
    """Also a service account, which has a `parent`."""

    secret_key: str = ""
    status: str = ""
    parent: str = ""
    session_policy: dict[str, Any] | None = None
    expiration: str | None = None


class _Group(msgspec.Struct):
    status: str = ""
    members: list[str] | None = None


class _Mapping(msgspec.Struct):
    policy: str = ""


@dataclass(slots=True)
class ImportedKey:
    """If there is a `problem`, the key cannot be kept. `remarks` name what it loses."""

    access_key: str
    secret: str
    is_enabled: bool
    expires_s: int = 0
    policy: str = ""
    problem: str = ""
    remarks: list[str] = field(default_factory=list)


class Export:
    """Raises S3Error for a file that is no such export."""

    def __init__(self, data: bytes) -> None:
        try:
            with zipfile.ZipFile(io.BytesIO(data)) as archive:
                self._policies = _read(archive, "policies", dict[str, Any])
                self._users = _read(archive, "users", _User)
                self._services = _read(archive, "svcaccts", _User)
                self._groups = _read(archive, "groups", _Group)
                self._of_users = _read(archive, "user_mappings", _Mapping)
                self._of_groups = _read(archive, "group_mappings", _Mapping)
        except (
            zipfile.BadZipFile,
            zlib.error,
            KeyError,
            RuntimeError,
            ValueError,
            EOFError,
        ) as error:
            raise S3Error("InvalidArgument", f"{_NOT_AN_EXPORT}: {error}") from None

    def keys(self) -> Iterator[ImportedKey]:
        for name, user in (self._users | self._services).items():
            parent = self._users.get(user.parent, user)
            is_enabled = {user.status, parent.status}.isdisjoint(("disabled", "off"))
            expires_s = max(0, seconds_of(user.expiration or "") or 0)
            key = ImportedKey(name, user.secret_key, is_enabled, expires_s)
            try:
                key.policy = self._policy_of(key, user)
            except S3Error as error:
                key.problem = error.message
            except AttributeError, KeyError, TypeError:
                key.problem = "its policy is malformed"
            yield key

    def _policy_of(self, key: ImportedKey, user: _User) -> str:
        if not is_key_name(key.access_key) or not user.secret_key:
            raise _refusal("it has no secret, or a name that no access key can have here")
        if user.parent and user.parent not in self._users:
            raise _refusal(f"its parent {user.parent} is no user of MinIO's own: make a new key")
        holder = user.parent or key.access_key
        statements = _translated(self._statements_of(holder), holder, key.remarks)
        if own := items((user.session_policy or {}).get("Statement")):
            statements = _within(_translated(own, holder, key.remarks), statements)
        if not any(statement["Effect"] == "Allow" for statement in statements):
            raise _refusal("no policy allows it anything in S3")
        text = json.dumps({"Version": parser.WITH_VARIABLES, "Statement": statements})
        return key_policies.checked(text, key_policies.STORED_MAX_BYTES)

    def _statements_of(self, user: str) -> list[Statement]:
        mappings = [self._of_users.get(user)]
        for name, group in self._groups.items():
            if user in (group.members or ()) and group.status != "disabled":
                mappings.append(self._of_groups.get(name))
        names = dict.fromkeys(name for one in mappings if one for name in one.policy.split(","))
        policies = (self._policies.get(name.strip(), {}) for name in names)
        return [statement for policy in policies for statement in items(policy.get("Statement"))]


def _read(archive: zipfile.ZipFile, name: str, kind: Any) -> dict[str, Any]:
    with archive.open(f"iam-assets/{name}.json") as file:
        return msgspec.json.decode(file.read(FILE_MAX_BYTES), type=dict[str, kind] | None) or {}


def _translated(statements: list[Statement], user: str, remarks: list[str]) -> list[Statement]:
    found = []
    for given in statements:
        statement = json.loads(json.dumps(given).replace("${aws:username}", json.dumps(user)[1:-1]))
        named = items(statement.get("Action"))
        kept = [action for action in named if not action.startswith(_OF_MINIO)]
        if (
            kept != named
            and (remark := "its rights to administer MinIO are left out") not in remarks
        ):
            remarks.append(remark)
        if "Resource" in statement:
            statement["Resource"] = _with_buckets(items(statement["Resource"]))
            kept = _applicable(kept, statement["Resource"])
        if "NotResource" in statement:
            statement["NotResource"] = _with_buckets(items(statement["NotResource"]))
        if kept or not named:
            found.append(statement | ({"Action": kept} if kept else {}))
    return found


def _with_buckets(resources: list[str]) -> list[str]:
    """In MinIO, BUCKET/* also covers the bucket."""
    buckets = (one.removesuffix("/*") for one in resources if one.endswith("/*"))
    return list(dict.fromkeys([*resources, *(one for one in buckets if "/" not in one)]))


def _applicable(patterns: list[str], resources: list[str]) -> list[str]:
    """Leave out actions that fit none of the resources. MinIO accepts them, to no effect."""
    possible = {target for resource in resources for target in parser.targets_of(resource)}

    def applies(pattern: str) -> bool:
        meant = actions.meant_by(pattern)
        return not meant or not possible.isdisjoint(actions.TARGETS[one] for one in meant)

    return list(filter(applies, patterns))


def _within(own: list[Statement], parent: list[Statement]) -> list[Statement]:
    """A service account needs an Allow from both. A key has one policy, so its own has to do."""
    plain = [one for one in parent if one["Effect"] == "Allow" and not one.get("Condition")]
    for statement in (one for one in own if one["Effect"] == "Allow"):
        for action in statement.get("Action", ["*"]):
            for resource in statement.get("Resource", [f"{ARN}*"]):
                if not any(_covers(one, action, resource) for one in plain):
                    raise _refusal(f"its parent may lack {action} on {resource}: make a new key")
    return own + [one for one in parent if one["Effect"] != "Allow"]


def _covers(statement: Statement, action: str, resource: str) -> bool:
    def any_covers(name: str, pattern: str) -> bool:
        return any("?" not in one and matches(one, pattern) for one in statement.get(name, ()))

    return any_covers("Action", action) and any_covers("Resource", resource)


def _refusal(text: str) -> S3Error:
    return S3Error("InvalidArgument", text)
