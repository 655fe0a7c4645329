"""The MkDocs hook of the manual: generates the references, and adapts the pages' Markdown.

A line `<!-- generated: KIND ARGUMENT ... -->` in a page is replaced by that reference. References
are made from the code at each build and are not committed, so they cannot be out of date.

Pages are written in CommonMark, as code hosts show it. MkDocs reads an older dialect.
"""

import dataclasses
import enum
import importlib
import inspect
import json
import pkgutil
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_type_hints

import click
from markdown_it import MarkdownIt

from dfs import config
from dfs.cli.main import SECTIONS, cli
from dfs.daemon.reloading import CHANGEABLE

MARKER = re.compile(r"^<!-- generated: (\w+)(.*?)-->$", re.MULTILINE | re.DOTALL)
FILES = {
    "client.toml": config.Client,
    "master.toml": config.Master,
    "chunkserver.toml": config.Chunkserver,
}
UNITS = (("GiB", 30), ("MiB", 20), ("KiB", 10))


def on_page_markdown(markdown: str, **_: object) -> str:
    """Called by MkDocs with the text of each page."""
    kinds = {
        "configuration": configuration,
        "commands": commands,
        "library": library,
        "mutants": mutants,
    }
    text = MARKER.sub(lambda found: "\n\n".join(kinds[found[1]](*found[2].split())), markdown)
    return for_mkdocs(text)


def for_mkdocs(text: str) -> str:
    """Put a blank line before each block, and leave only the language after a code fence."""
    lines = text.splitlines()
    for token in MarkdownIt().enable("table").parse(text):
        if token.level == 0 and token.map:
            first = token.map[0]
            if token.type == "fence":
                lines[first] = token.markup + token.info.partition(" ")[0]
            lines[first] = "\n" + lines[first]
    return "\n".join(lines)


def docstring(kind: type) -> str:
    """Return a class's own docstring, and not the signature that dataclasses put in its place."""
    text = inspect.cleandoc(kind.__doc__ or "")
    return "" if text.startswith(f"{kind.__name__}(") else text


# -- Configuration


def configuration() -> Iterator[str]:
    """Yield a section for each file, and one for the tables that all files have."""
    common = [name for name in tables(config.Client) if is_common(name)]
    for file, kind in FILES.items():
        yield f"## {file}"
        yield keys(kind)
        for name, table in tables(kind).items():
            if name not in common:
                yield from (f"### `[{name}]` in {file}", docstring(table), keys(table))
    yield "## Tables of every file"
    for name in common:
        table = tables(config.Client)[name]
        yield from (f"### `[{name}]`", docstring(table), keys(table))


def tables(kind: type) -> dict[str, type]:
    return {name: of for name, of in get_type_hints(kind).items() if dataclasses.is_dataclass(of)}


def is_common(name: str) -> bool:
    return len({tables(kind).get(name) for kind in FILES.values()}) == 1


def keys(kind: type) -> str:
    rows = ["| key | default | SIGHUP | meaning |", "|---|---|---|---|"]
    about = comments(kind)
    for field in dataclasses.fields(kind):
        if field.name not in tables(kind):
            reloaded = "yes" if field.name in CHANGEABLE else ""
            meaning = about[field.name].replace("|", "\\|")
            rows.append(f"| `{field.name}` | {default(field)} | {reloaded} | {meaning} |")
    return "\n".join(rows)


def comments(kind: type) -> dict[str, str]:
    """Return the comments above and beside each field of a class."""
    found, pending = {}, []
    for line in inspect.getsource(kind).splitlines():
        code, _, comment = line.partition("  # ")
        pending.append(comment)
        if field := re.match(r" {4}(\w+)(:| =)", code):
            found[field[1]] = " ".join(filter(None, pending))
        if code.strip():
            pending = []
    return found


def default(field: dataclasses.Field[Any]) -> str:
    value = field.default
    if field.default_factory is not dataclasses.MISSING:
        value = field.default_factory()
    if value is dataclasses.MISSING:
        return "required"
    if "bytes" in field.name and value:
        for unit, bits in UNITS:
            if value % (1 << bits) == 0:
                return f'`"{value >> bits}{unit}{"/s" * field.name.endswith("_per_s")}"`'
    return f"`{json.dumps(value)}`"


# -- Commands


def commands() -> Iterator[str]:
    """Yield the help of every command, in the sections of `dfs --help`."""
    root = click.Context(cli, info_name="dfs", terminal_width=100)
    for section, names in SECTIONS.items():
        yield f"## {section}"
        for name in names:
            yield from command_help(cli, name, root, "###")


def command_help(group: click.Group, name: str, above: click.Context, level: str) -> Iterator[str]:
    command = group.get_command(above, name)
    if command is None:
        raise LookupError(f"{above.command_path} {name}: no such command")
    if command.hidden:
        return
    context = click.Context(command, info_name=name, parent=above)
    yield f"{level} {context.command_path}"
    yield f"```text\n{command.get_help(context)}\n```"
    if isinstance(command, click.Group):
        for inner in command.list_commands(context):
            yield from command_help(command, inner, context, "####")


# -- The simulator's mutants


def mutants() -> Iterator[str]:
    """Yield their table. It needs its own process, since MkDocs cannot import `tests`."""
    command = [sys.executable, "-m", "tests.simulation.mutants.table"]
    yield subprocess.check_output(command, cwd=Path(__file__).parents[1], text=True)


# -- The library


def library(*paths: str) -> Iterator[str]:
    """Yield the public names of these modules. `PACKAGE.*` stands for a package's modules."""
    for path in paths:
        module = importlib.import_module(path.removesuffix(".*"))
        if path.endswith(".*"):
            found = pkgutil.iter_modules(module.__path__, f"{module.__name__}.")
            yield from library(*(inner.name for inner in found if "._" not in inner.name))
            continue
        yield from (f"## {path}", inspect.getdoc(module) or "")
        exported = getattr(module, "__all__", None)
        for name in exported or dict.fromkeys([*vars(module), *dir(module)]):  # with the lazy ones
            value = getattr(module, name)
            if name.startswith("_") or not (inspect.isclass(value) or inspect.isfunction(value)):
                continue
            if exported or f"{value.__module__}.".startswith(f"{path}."):
                yield f"### `{name}`"
                yield from describe_class(value) if inspect.isclass(value) else describe(value)


def describe(function: Any, owner: str = "") -> Iterator[str]:
    if isinstance(function, property):
        line = f"{owner}{function.fget.__name__}"
    else:
        keyword = "async " * inspect.iscoroutinefunction(function)
        line = f"{keyword}{owner}{function.__name__}{inspect.signature(function)}"
    line = re.sub(r"\(self(, )?", "(", line)
    yield "**`{}`**".format(re.sub(r"(: | -> )'([^']*)'", r"\1\2", line))
    yield inspect.getdoc(function) or ""


def describe_class(kind: type) -> Iterator[str]:
    yield docstring(kind)
    own = [base for base in reversed(kind.__mro__) if base.__module__.startswith("dfs")]
    fields = {name: of for base in own for name, of in inspect.get_annotations(base).items()}
    if issubclass(kind, enum.Enum):
        yield ", ".join(f"`{name}`" for name in kind.__members__)
    else:
        yield "\n".join(f"- `{name}: {of}`" for name, of in fields.items() if name[0] != "_")
    for name in {name: None for base in own for name in vars(base) if name[0] != "_"}:
        member = getattr(kind, name, None)
        if inspect.isfunction(member) or inspect.ismethod(member) or isinstance(member, property):
            yield from describe(member, f"{kind.__name__}.")
