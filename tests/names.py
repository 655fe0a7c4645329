"""Which private names leave their module.

All of it is read from the source, without types. So a use of `other._name` goes unnoticed in a
module that has a `_name` of its own.
"""

import ast
import re

from tests.house import FUNCTIONS

OF_LIBRARIES = {
    *("_asdict", "_fields", "_make", "_replace"),  # named tuples
    *("_exit", "_Hash"),  # os, and the type stubs of hashlib
    *("_open", "_parent", "_strip_protocol"),  # fsspec's base classes
}


def foreign_private_names(modules):
    """The uses of another module's underscore names, one for each module and name."""
    defined = {module.name: _private_definitions(module) for module in modules}
    ours = set().union(*defined.values()) - OF_LIBRARIES
    found = {}
    for module in modules:
        uses = [
            (alias.name, node)
            for node in module.nodes(ast.ImportFrom)
            for alias in node.names
            if alias.name in defined.get(node.module, ())
        ]
        foreign = ours - defined[module.name]
        uses += [(node.attr, node) for node in module.nodes(ast.Attribute) if node.attr in foreign]
        for name, node in uses:
            found[module.path, name] = module.at(node, f"uses {name} of another module")
    return list(found.values())


def _private_definitions(module):
    """Its functions, classes, constants, fields and attributes that begin with one underscore."""
    names = {node.name for node in module.nodes(*FUNCTIONS, ast.ClassDef)}
    for scope in (module.tree, *module.nodes(ast.ClassDef)):
        for statement in scope.body:
            for target in getattr(statement, "targets", [getattr(statement, "target", None)]):
                names |= {getattr(each, "id", "") for each in getattr(target, "elts", [target])}
    for node in module.nodes(ast.Attribute):
        if isinstance(node.ctx, ast.Store) and getattr(node.value, "id", "") in ("self", "cls"):
            names.add(node.attr)
    return {name for name in names if re.match(r"_[^_]", name)}
