"""Prints what programs outside of Python can use of dfs: commands, configuration, and REST.

`test_interface.py` also runs this with the source of the last release, so it imports only modules
that both have. Each line is one thing that a program may rely on.
"""

import ast
import dataclasses
from pathlib import Path
from typing import get_type_hints

import click

from dfs import config
from dfs.cli.main import cli
from dfs.gateway.web.api import openapi
from dfs.gateway.web.routes import ROUTES


def commands(context):
    command, path = context.command, context.command_path
    yield path
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            yield from (f"{path} {name}" for name in (*option.opts, *option.secondary_opts))
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            if not (inner := command.get_command(context, name)).hidden:
                yield from commands(click.Context(inner, context, info_name=name))


def printed_fields():
    """Yield the names from which `--json` is made, besides those of messages.

    They are read from the source, so a name that one command drops and another has goes unnoticed.
    """
    top = Path(config.__file__).parents[1]
    for path in (path for part in ("cli", "admin", "local") for path in (top / part).rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Dict):
                names = (key.value for key in node.keys if isinstance(key, ast.Constant))
                yield from (f"--json {name}" for name in names if str(name).isidentifier())


def keys(table, prefix):
    for name, kind in get_type_hints(table).items():
        yield prefix + name
        if dataclasses.is_dataclass(kind):
            yield from keys(kind, f"{prefix}{name}.")


def fields(schema, schemas, prefix, passed=()):
    """Yield the dotted JSON fields of a schema. The names of types do not matter."""
    if isinstance(schema, list):
        for one in schema:
            yield from fields(one, schemas, prefix, passed)
    elif isinstance(schema, dict):
        if (name := schema.get("$ref", "").rpartition("/")[2]) and name not in passed:
            yield from fields(schemas[name], schemas, prefix, (*passed, name))
        for name, inner in schema.get("properties", {}).items():
            yield f"{prefix}.{name}"
            yield from fields(inner, schemas, f"{prefix}.{name}", passed)
        others = [value for key, value in schema.items() if key != "properties"]
        yield from fields(others, schemas, prefix, passed)


def routes():
    yield from (f"{route.method} {route.path}" for route in ROUTES)
    document = openapi.document(ROUTES)
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            call = f"{method.upper()} {path}"
            yield from (f"{call} ?{one['name']}" for one in operation.get("parameters", ()))
            for part in ("requestBody", "responses"):
                schemas = document["components"]["schemas"]
                yield from fields(operation.get(part), schemas, f"{call} {part}")


if __name__ == "__main__":
    print(*commands(click.Context(cli, info_name="dfs")), *printed_fields(), *routes(), sep="\n")
    for file in (config.Client, config.Master, config.Chunkserver):
        print(*keys(file, f"{file.__name__.lower()}.toml "), sep="\n")
