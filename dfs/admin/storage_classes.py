"""Storage classes as people see them: their names, their settings and what they save. Pure."""

from collections.abc import Sequence

from dfs.admin.formatting import duration, human_bytes, table
from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, UNLIMITED, Classes, ClassUse, Returns, StorageClass


def named(known: Sequence[StorageClass], name: str) -> StorageClass:
    """Return the class with that name, in upper or lower case. Raises Failure(CONFIG)."""
    for one in known:
        if one.name.lower() == name.lower():
            return one
    raise Failure(Code.CONFIG, f"there is no class {name[:80]}: see `dfs class list`")


def name_of(known: Sequence[StorageClass], number: int) -> str:
    return next((one.name for one in known if one.number == number), str(number))


def in_words(one: StorageClass, known: Sequence[StorageClass]) -> str:
    """Return what a class does, such as `packs after 1 d, code 4+2, tier hdd`."""
    when = "never packs" if one.after_s == NEVER else f"packs after {duration(one.after_s)}"
    return ", ".join([when, *[f"code {one.k}+{one.m}"] * bool(one.k), *_settings(one, known)])


def _settings(one: StorageClass, known: Sequence[StorageClass]) -> list[str]:
    names = ("tier", one.tier), ("bucket", one.bucket), ("key", one.key)
    found = [f"{what} {name}" for what, name in names if name]
    if one.erase_within_s:
        found.append(f"erases within {duration(one.erase_within_s)}")
    if one.hot_bytes:
        found.append(f"then {name_of(known, one.then)} to keep about {human_bytes(one.hot_bytes)}")
    elif one.then != NEVER:
        found.append(f"then {name_of(known, one.then)} if idle for {duration(one.idle_s)}")
    if one.returns is not None:
        found.append(_returns_in_words(one.returns))
    return found


def _returns_in_words(returns: Returns) -> str:
    words = ["used files return"]
    if returns.may_decrypt:
        words.append("unencrypted")
    if not returns.has_guard:
        words.append("at their first use")
    if returns.budget_bytes == UNLIMITED:
        words.append("without a budget")
    elif returns.budget_bytes:
        words.append(f"within {human_bytes(returns.budget_bytes)} a day")
    return " ".join(words)


def class_table(known: Classes) -> list[str]:
    """Return a table with a line for each class. `known` has to have the counts."""
    rows = [["class", "after", "code", "plain", "waiting", "stored", "dead", ""]]
    for one, use in zip(known.classes, known.uses, strict=True):
        code = "-" if one.bucket else use.code if one.k else f"auto: {use.code}"
        form = ("never", "-") if one.after_s == NEVER else (duration(one.after_s), code)
        sizes = use.plain_bytes, use.waiting_bytes, use.stored_bytes, use.dead_bytes
        more = ", ".join(_settings(one, known.classes))
        rows.append([one.name, *form, *map(human_bytes, sizes), more])
    return table(rows, right=frozenset(range(3, 7)))


def saving(one: StorageClass, use: ClassUse) -> str:
    """Return a line about all data of a class. Files share packs, so none has a size by itself."""
    if one.after_s == NEVER:
        text = f"class {one.name} never packs, so its {human_bytes(use.waiting_bytes)} have whole"
        return f"{text} copies: `dfs class set -r` gives files another class"
    text = f"class {one.name}: {human_bytes(use.plain_bytes)} of data are stored in"
    text += f" {human_bytes(use.stored_bytes)} ({use.code})"
    if use.plain_bytes:
        text += f", {100 * use.stored_bytes / (3 * use.plain_bytes):.0f} % of three plain copies"
    return text + (f"; {human_bytes(use.waiting_bytes)} are not packed" * bool(use.waiting_bytes))
