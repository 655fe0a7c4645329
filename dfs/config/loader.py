"""Reads configuration files into the dataclasses of `dfs.config`, and refuses every mistake.

`toml_text` parses the file, `unknown_keys` explains unknown keys, and `units` converts
values in quotes. This module checks each value against the type of its field. An error is one line
(`Failure` CONFIG) that names the file, the key, and what would be right.
"""

import dataclasses
import logging
import math
import os
import re
import types
import typing
from typing import Any

from dfs.config import text_file, toml_text, units, unknown_keys
from dfs.errors import Code, Failure
from dfs.layout import LAST_SHARD

log = logging.getLogger(__name__)


LOG_FORMATS = ("text", "json")
LOG_LEVELS = ("debug", "info", "warning", "error")
REGION = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}")
REGION_RULE = "a region has up to 64 small letters and digits; after the first, also . _ and -"
_CALLED = {
    str: "text in quotes",
    bool: "true or false",
    int: "a whole number",
    float: "a number",
    list: "a list in []",
    dict: "a [table]",
}
_PORT_MAX, _PORT_DIGITS = 65_535, 5
_CACHE_DIR_MIN_BYTES = 16 * 10**6
_CACHE_DIR_MAX_BYTES = 15 << 40  # the cache is one file, and those of ext4 end before 16 TiB
_MAY_BE_EMPTY = frozenset(
    {
        "advertise",
        "buckets_dir",
        "ca_file",
        "cache_dir",
        "cluster",
        "keys_dir",
        "kms_file",
        "machine",
        "metrics_listen",
        "namespace",
        "prefix",
        "region",
        "zone",
    }
)
# Numbers that may be 0, which turns something off. All others must be greater than 0.
_MAY_BE_ZERO = frozenset(
    {
        "apply_flush_s",
        "avoid_server_s",
        "buffer_pool_bytes",
        "cache_bytes",
        "cache_s",
        "clock_doubt_s",
        "contents_bytes",
        "debug_sync_delay_ms",
        "deletion_grace_s",
        "hedge_after_s",
        "hop_margin_s",
        "inline_below_s",
        "inline_flush_below_s",
        "inline_sync_below_s",
        "keep_bytes",
        "keep_entries",
        "lane_stream_bytes_per_s",
        "lanes",
        "dump_delay_max_s",
        "local_replicas",
        "max_lanes",
        "read_ahead_bytes",
        "repair_bytes_per_s",
        "repair_grace_s",
        "remembered_files",
        "reserve_bytes",
        "rest_after_s",
        "scrub_bytes_per_s",
        "scrub_first_s",
        "shard",
        "slow_memory_s",
        "snapshot_interval_s",
        "unknown_grace_s",
        "verify_below_bytes",
        "write_behind_s",
    }
)


def load[C](cls: type[C], path: str, **instead: str | None) -> C:
    """Read a TOML file into `cls`. Relative paths in it are relative to the file's directory.

    `instead`: values of the command line that replace those of the file, or None. Raises
    Failure(CONFIG).
    """
    try:
        table = toml_text.parse(text_file.read(path))
    except ValueError as error:
        raise Failure(Code.CONFIG, f"{path}: not valid TOML: {error}") from None
    problem = unknown_keys.problem(_shape(cls), table)
    if problem:
        raise Failure(Code.CONFIG, f"{path}: {problem}")
    made = from_table(cls, table, path)
    said = {key: value for key, value in instead.items() if value is not None}
    made = typing.cast(C, dataclasses.replace(typing.cast(Any, made), **said))
    _check_addresses(made, path)
    _check_choices(made, path)
    _check_cache_size(made, path)
    _check_shard(made, path)
    made = _with_absolute_paths(made, os.path.dirname(os.path.abspath(os.path.expanduser(path))))
    _check_directories(getattr(made, "data_dirs", ()), path)
    return made


def _shape(cls: type) -> unknown_keys.Shape:
    """Return the keys that a file may have, and those of its tables."""
    return {
        key: {f.name: None for f in dataclasses.fields(hint)}
        if dataclasses.is_dataclass(hint)
        else None
        for key, hint in typing.get_type_hints(cls).items()
    }


def from_table[C](cls: type[C], table: dict[str, Any], about: str) -> C:
    """Convert a parsed table of known keys to a dataclass. `about` names the table's origin."""
    hints = typing.get_type_hints(cls)
    fields = {f.name: f for f in dataclasses.fields(typing.cast(Any, cls))}
    values = {k: _value(hints[k], v, f"{about}: {k}") for k, v in table.items()}
    for name, spec in fields.items():
        optional = (
            spec.default is not dataclasses.MISSING
            or spec.default_factory is not dataclasses.MISSING
        )
        if name not in values and not optional:
            raise Failure(Code.CONFIG, f"{about}: {name!r} is missing")
    return cls(**values)


def _value(hint: Any, value: Any, about: str) -> Any:
    if dataclasses.is_dataclass(hint) and isinstance(hint, type):
        if not isinstance(value, dict):
            raise Failure(Code.CONFIG, f"{about}: expected a table")
        return from_table(hint, value, about)
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if origin is tuple:
        return tuple(_value(args[0], v, about) for v in _of_type(list, value, about))
    if origin is typing.Union:
        return _truth_or_word(typing.get_args(args[1]), value, about)
    if origin is dict:
        items = _of_type(dict, value, about).items()
        return {k: _value(args[1], v, f"{about}.{k}") for k, v in items}
    return _scalar(hint, value, about)


def _truth_or_word(words: tuple[str, ...], value: Any, about: str) -> Any:
    """For a field of the type `bool | Literal[...]`."""
    if isinstance(value, str) and value.strip().lower() in words:
        return value.strip().lower()
    try:
        return _scalar(bool, value, about)
    except Failure:
        choices = " or ".join(f'"{word}"' for word in words)
        raise Failure(Code.CONFIG, f"{about}: expected true, false or {choices}") from None


def _scalar(hint: Any, value: Any, about: str) -> Any:
    key = about.rpartition(" ")[2]
    if isinstance(value, str) and hint is str:
        value = _tidied(key, value)
        if not value and key not in _MAY_BE_EMPTY:
            raise Failure(Code.CONFIG, f"{about}: it is empty")
    elif isinstance(value, str):
        try:
            text = value
            value = units.switch(text) if hint is bool else units.number(key, text)
            if hint is int and text.strip().endswith(".000"):  # one, or a thousand?
                value = units.count(text)
        except ValueError as error:
            raise Failure(Code.CONFIG, f"{about}: {error}") from None
    if hint is int and type(value) is float and value.is_integer():
        value = int(value)  # 1e9
    if hint is float and type(value) is int:
        value = float(value)
    value = _of_type(hint, value, about)
    if hint in (int, float):
        _check_number(value, about)
    return value


def _tidied(key: str, text: str) -> str:
    """Return the text without irrelevant spaces and capitals."""
    if key in ("log_format", "log_level"):
        return text.strip().lower()
    is_address = key in ("listen", "advertise", "metrics_listen") or key.startswith("masters")
    return text.strip() if is_address else text


def _check_number(value: float, about: str) -> None:
    if not math.isfinite(value):
        raise Failure(Code.CONFIG, f"{about}: {value} is not a finite number")
    if value < 0:
        raise Failure(Code.CONFIG, f"{about}: {value} is negative")
    if value == 0 and about.rpartition(" ")[2] not in _MAY_BE_ZERO:
        raise Failure(Code.CONFIG, f"{about}: 0 is too small")


def _of_type(hint: Any, value: Any, about: str) -> Any:
    if isinstance(hint, types.GenericAlias) or type(value) is not hint:
        found = _CALLED.get(type(value), "a date or time")
        raise Failure(Code.CONFIG, f"{about}: expected {_CALLED[hint]}, not {found}")
    return value


def _check_addresses(made: object, about: str) -> None:
    masters = getattr(made, "masters", ())
    if not masters:
        raise Failure(Code.CONFIG, f"{about}: masters: expected at least one")
    is_table = isinstance(masters, dict)
    addresses = [("masters", a) for a in (masters.values() if is_table else masters)]
    own = ("listen", "advertise", "metrics_listen")
    addresses += [(n, getattr(made, n)) for n in own if getattr(made, n, "")]
    for name, address in addresses:
        check_address(address, f"{about}: {name}")
    if is_table:
        _check_master_ids(masters, getattr(made, "id", 0), about)


def check_address(address: str, about: str) -> None:
    """Raise Failure(CONFIG) unless the address is host:port. `about` names its origin."""
    host, _, port = address.rpartition(":")
    if not (
        host
        and not any(character in host for character in ",/ ")
        and port.isascii()
        and port.isdigit()
        and len(port) <= _PORT_DIGITS
        and int(port) <= _PORT_MAX
    ):
        raise Failure(Code.CONFIG, f"{about}: {address!r} is not host:port")


def _check_choices(made: object, about: str) -> None:
    choices = {"log_format": LOG_FORMATS, "log_level": LOG_LEVELS, "people": ("dfs", "system")}
    for key, known in choices.items():
        value = getattr(made, key, known[0])
        if value not in known:
            text = f"{about}: {key}: {value!r} is none of {', '.join(known)}"
            raise Failure(Code.CONFIG, text)


def _check_cache_size(made: object, about: str) -> None:
    size_bytes = getattr(made, "cache_dir_bytes", _CACHE_DIR_MIN_BYTES)
    if not _CACHE_DIR_MIN_BYTES <= size_bytes <= _CACHE_DIR_MAX_BYTES:
        text = f'{about}: cache_dir_bytes: expected a size from "16M" to "15T", not {size_bytes}'
        raise Failure(Code.CONFIG, text)


def _check_shard(made: object, about: str) -> None:
    shard, region = getattr(made, "shard", 0), getattr(made, "region", "")
    if shard > LAST_SHARD:
        raise Failure(Code.CONFIG, f"{about}: shard: expected 0 to {LAST_SHARD}, not {shard}")
    if region and not REGION.fullmatch(region):
        raise Failure(Code.CONFIG, f"{about}: region: {region[:80]!r}: {REGION_RULE}")


def _check_directories(paths: tuple[str, ...], about: str) -> None:
    """Raise Failure if two paths are the same directory, also through links or mounts."""
    seen: dict[object, str] = {}
    for path in paths:
        real = os.path.realpath(path)
        found = os.stat(real) if os.path.isdir(real) else None
        identity = (found.st_dev, found.st_ino) if found else real
        if identity in seen:
            text = f"{about}: data_dirs: {seen[identity]} and {path} are the same directory"
            raise Failure(Code.CONFIG, text)
        seen[identity] = path


def _check_master_ids(masters: dict[str, str], own: int, about: str) -> None:
    for key in masters:
        if not (key.isascii() and key.isdigit() and key.strip("0")):
            raise Failure(
                Code.CONFIG, f"{about}: masters: {key!r} is not a master's id (1, 2, ...)"
            )
    if str(own) not in masters:
        text = f"{about}: masters: this master's id {own} is not among them"
        raise Failure(Code.CONFIG, text)


def _with_absolute_paths[C](made: C, base: str) -> C:
    changes: dict[str, Any] = {}
    for name in ("key_file", "data_dir"):
        if hasattr(made, name):
            changes[name] = _resolved(getattr(made, name), base)
    for name in ("keys_dir", "buckets_dir"):
        if path := getattr(made, name, ""):
            changes[name] = os.path.abspath(_resolved(path, base))
    for name in ("cache_dir", "kms_file"):
        if path := getattr(made, name, ""):
            changes[name] = text_file.absolute_path(path, base)
    if hasattr(made, "data_dirs"):
        changes["data_dirs"] = tuple(_resolved(d, base) for d in made.data_dirs)
    return typing.cast(C, dataclasses.replace(typing.cast(Any, made), **changes))


def _resolved(path: str, base: str) -> str:
    """A server must not start on an empty directory while its data is in one named `~`."""
    if path.startswith("~") and os.path.lexists(literal := os.path.join(base, path)):
        text = f"{path} may mean {literal} or a home directory: write the whole path"
        raise Failure(Code.CONFIG, text)
    return text_file.absolute_path(path, base)
