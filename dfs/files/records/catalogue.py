"""Every folder below `/.dfs-s3`, with the fields by which its records name files and people.

Moves, erasures, and the removal of an account or a shard all work from this list. The modules that
write the records describe their formats. A test refuses a folder that is missing here, and compares
these fields with the types that gateways store.
"""

import hashlib
from base64 import b64decode

from dfs.files.records.schema import DOCUMENT_NAME, WHOLE, Copies, FileFields, Index, Json, Kind


def share_keys(share: Json) -> list[str]:
    numbers = {"from": share.get("maker"), "to": share.get("user"), "group": share.get("group")}
    return [f"{role}-{number}" for role, number in numbers.items() if number is not None]


def identity_key(identity: int) -> str:
    return f"identity-{identity}"


def name_key(folder: int, name: bytes) -> str:
    return f"name-{folder}-{hashlib.sha256(name).hexdigest()[:32]}"


def anchor_keys(anchor: Json) -> list[str]:
    file = _SHARED_FILE.read("", anchor)
    if file.identity:
        return [identity_key(file.identity)]
    by_name = [name_key(file.folder, file.name)] if file.folder else []
    return [f"inode-{file.inode}", *by_name]


def _follow_reservations(copies: Copies, reservations: Json) -> Json:
    def followed(key: str) -> str:
        what, _, number = key.partition("-")
        if what == "folder" and int(number) in copies.directories:
            return f"folder-{copies.directories[int(number)]}"
        if what == "identity" and int(number) in copies.identities:
            return identity_key(copies.identities[int(number)].number)
        return key

    return [one | {"keys": list(map(followed, one["keys"]))} for one in reservations]


_SHARED_FILE = FileFields(
    inode="inode", identity="identity", folder="folder", name="name", decode_name=bytes.fromhex
)

SHARES = Kind(
    "shares",
    index=Index("share-lists", share_keys),
    dependents=("link-terms", "link-uploads"),
    quotes_files=True,
    file=_SHARED_FILE,
    is_erased_with_file=True,
    follows_copy=True,
    written_field="since_ns",
    uid_fields=("maker", "user"),
    ends_with_account=True,
)
BACKUPS = Kind(
    "web-backups",
    file=FileFields(inode="original", identity="identity"),
    is_erased_with_file=True,
    follows_copy=True,
)
EDITS = Kind(
    "edits",
    is_sharded=True,
    quotes_files=True,
    file=FileFields(
        inode="stamp", identity="identity", folder="folder", name="name", decode_name=b64decode
    ),
    is_erased_with_file=True,
)

# Work goes through them in this order.
KINDS = (
    # The account comes first, so that a person who is being erased can do nothing more.
    Kind("people", is_named_by_uid=True),
    Kind("sessions", is_named_by_uid=True, ends_with_account=True),
    Kind(
        "tokens",
        file=FileFields(inode="directory"),
        follows_copy=True,
        uid_fields=("uid",),
        ends_with_account=True,
    ),
    Kind("keys", uid_fields=("uid",)),
    Kind("key-limits", uid_fields=("uid",)),
    Kind("identities", uid_fields=("uid",)),
    Kind("outbox", uid_fields=("uid",)),
    Kind("confirmed-removals", is_named_by_uid=True, ends_with_account=True),
    Kind("drives", is_sharded=True, is_named_by_uid=True),
    Kind("former-names", is_named_by_uid=True),
    Kind("full-names", is_named_by_uid=True),
    Kind("rate-limits", is_named_by_uid=True, ends_with_account=True),
    Kind("users", is_named_by_uid=True),
    # Before shares and teams, or a gateway would give a moved one a new name.
    Kind("shared-names", quotes_files=True, follow=_follow_reservations, is_named_by_uid=True),
    EDITS,
    SHARES,
    Kind(
        "anchors",
        index=Index("anchor-lists", anchor_keys, identity_key),
        dependents=("comments",),
        quotes_files=True,
        file=_SHARED_FILE,
        is_erased_with_file=True,
        follows_copy=True,
    ),
    BACKUPS,
    Kind("teams", file=FileFields(inode=DOCUMENT_NAME), follows_copy=True),
    Kind(
        "notices",
        quotes_files=True,
        file=FileFields(inode="inode", identity="identity", folder="folder", name="name"),
        entries="notices",
        follows_copy=True,
        is_named_by_uid=True,
        ends_with_account=True,
    ),
    Kind(
        "favourites",
        file=FileFields(identity=WHOLE),
        entries=WHOLE,
        follows_copy=True,
        is_named_by_uid=True,
        ends_with_account=True,
    ),
    Kind(
        "locks",
        quotes_files=True,
        file=FileFields(folder="folder", name="name", decode_name=b64decode),
        entries=WHOLE,
        is_erased_with_file=True,
    ),
    # Indexes and dependents of the above.
    Kind("anchor-lists", quotes_files=True),
    Kind("comments", quotes_files=True),
    Kind("link-terms"),
    Kind("link-uploads"),
    Kind("share-lists"),
    # These own files, or name them by keys or in stored answers. `master.erasure.documents` has
    # a rule for each, and `dfs.volume_moves.buckets` moves those of S3.
    Kind("buckets", is_sharded=True),
    Kind("edit-logs", is_sharded=True, quotes_files=True),
    Kind("events", quotes_files=True),
    Kind("jobs", quotes_files=True),
    Kind("web-uploaded", is_sharded=True, quotes_files=True),
    Kind("web-uploads", is_sharded=True, quotes_files=True),
    # An erasure makes these anonymous. They stay, so that no newcomer gets the uid.
    Kind("numbers"),
    # These outlast the files and people that they mention, or mention none.
    Kind("audit", is_sharded=True),
    Kind("erasures", is_sharded=True),
    Kind("groups"),
    Kind("guesses"),
    Kind("kms"),
    Kind("moves", is_sharded=True),
    Kind("providers"),
    Kind("samples", is_sharded=True),
    Kind("search", is_sharded=True),
    Kind("revoked-keys"),
    Kind("rewound-files"),
    Kind("settings"),
    Kind("state"),
    Kind("turns"),
    Kind("web-saving"),
    Kind("webhooks"),
)
