"""Makes `import fuse` find the package beside `dfs`, even where fusepy is installed.

fusepy's module has the same name, and Python would find it first in an editable installation.
`fuse.fusepy` passes its names on to the programs that want them.
"""

import os
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType


class _Finder:
    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name != "fuse":
            return None
        return PathFinder.find_spec(name, [os.path.dirname(os.path.dirname(__file__))])


def install() -> None:
    """`import dfs` calls this."""
    sys.meta_path.insert(0, _Finder())
