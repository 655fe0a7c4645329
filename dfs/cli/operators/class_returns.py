"""The options of `dfs class` for two-way tiers: --return with its settings, and --idle auto."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import click
from msgspec.structs import replace

from dfs.admin.storage_classes import named
from dfs.config import units
from dfs.errors import Code, Failure
from dfs.messages.classes import AUTO_IDLE_S, NEVER, UNLIMITED, Returns, StorageClass
from dfs.rules.namespace.storage_classes import takes_back

AUTO = "auto"
_BUDGETS = {AUTO: 0, "unlimited": UNLIMITED}


def _size(
    words: Mapping[str, int],
    _context: click.Context,
    _parameter: click.Parameter,
    value: str | None,
) -> int | None:
    if value is None:
        return None
    if value.lower() in words:
        return words[value.lower()]
    alternatives = "".join(f", or `{word}`" for word in words)
    try:
        size_bytes = units.size(value)
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None
    if not size_bytes:
        raise click.BadParameter(f"it has to be a size above 0{alternatives}.")
    return size_bytes


def options[F: Callable[..., Any]](function: F) -> F:
    """Decorator. Except for `returns`, the parameters are named like the fields of `Returns`."""
    each = (
        click.option(
            "--hot-size",
            "hot_bytes",
            metavar="SIZE",
            callback=partial(_size, {}),
            help="With --idle auto: what the class holds on average; at times a quarter more.",
        ),
        click.option(
            "--return/--no-return",
            "returns",
            default=None,
            help="Files that idleness has moved come back when they are used.",
        ),
        click.option(
            "--return-budget",
            "budget_bytes",
            metavar="SIZE",
            callback=partial(_size, _BUDGETS),
            help="What may return in a day, or `unlimited`; at first `auto`, a tenth of cold data.",
        ),
        click.option(
            "--guard/--no-guard",
            "has_guard",
            default=None,
            help="One use, or a backup, brings no file back; at first on.",
        ),
        click.option(
            "--return-unencrypted/--no-return-unencrypted",
            "may_decrypt",
            default=None,
            help="Let files return from a class with a key, although this one has none.",
        ),
    )
    for option in reversed(each):
        function = option(function)
    return function


def resolved(old: StorageClass, given: Mapping[str, Any]) -> dict[str, Any]:
    """Turn the given options into fields of a class. Raises click.UsageError."""
    fields = dict(given)
    settings = {name: fields.pop(name) for name in Returns.__struct_fields__ if name in fields}
    is_auto = fields["idle_s"] == AUTO if "idle_s" in fields else bool(old.hot_bytes)
    hot_bytes = settings.pop("hot_bytes", old.hot_bytes if is_auto else 0)
    if is_auto != bool(hot_bytes):
        raise click.UsageError("--idle auto and --hot-size belong together: give both.")
    if fields.get("idle_s") == AUTO:
        fields["idle_s"] = AUTO_IDLE_S
    goes_on = old.returns is not None and fields.get("then") != NEVER
    if fields.get("returns", goes_on or is_auto):
        fields["returns"] = replace(old.returns or Returns(), hot_bytes=hot_bytes, **settings)
    elif is_auto:
        raise click.UsageError("With --idle auto, files always return: give --idle a time.")
    elif settings:
        raise click.UsageError("--return-budget, --guard and --return-unencrypted need --return.")
    else:
        fields["returns"] = None
    return fields


def home_for(one: StorageClass, name: str, known: Sequence[StorageClass]) -> int:
    """Return the number of the class after --return-to. Raises Failure(CONFIG)."""
    home = named(known, name)
    if home.number == one.number:
        text = f"the files would already be in class {one.name}"
        raise Failure(Code.CONFIG, f"{text}: give --return-to the class that used files should get")
    if not takes_back(home, one.number):
        option = "--return" if home.returns is None else "--return-unencrypted"
        text = f"files do not return from class {one.name} to {home.name}"
        raise Failure(Code.CONFIG, f"{text}: run `dfs class change {home.name} {option}`")
    return home.number


def as_dict(one: StorageClass) -> dict[str, Any]:
    """Return the fields for `dfs class list --json`."""
    if one.returns is None:
        return {"hot_size_bytes": None, "returns": None}
    words = {size_bytes: word for word, size_bytes in _BUDGETS.items()}
    returns = {
        "budget": words.get(one.returns.budget_bytes, one.returns.budget_bytes),
        "guard": one.returns.has_guard,
        "unencrypted": one.returns.may_decrypt,
    }
    return {"hot_size_bytes": one.hot_bytes or None, "returns": returns}
