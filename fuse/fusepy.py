"""Lets programs use fusepy, whose module `fuse.py` has the name of this package.

Python finds only one of the two. If that is this package, it passes fusepy's names on. fusepy is
loaded when the first of them is asked for, so dfs itself never loads it. `dfs.fuse_finder` makes
sure that dfs finds this package.
"""

import os
import sys
from importlib.util import module_from_spec, spec_from_file_location
from types import ModuleType

MODULE = "_fusepy"  # its name in `sys.modules`


def attribute(name: str) -> object:
    """Return a name of fusepy. Raises AttributeError, and OSError if libfuse 2 is missing."""
    module = sys.modules.get(MODULE) or _load()
    if module is None:
        raise AttributeError(f"module 'fuse' has no attribute {name!r}: fusepy is not installed")
    return getattr(module, name)


def _load() -> ModuleType | None:
    paths = (os.path.join(directory, "fuse.py") for directory in sys.path)
    path = next(filter(os.path.isfile, paths), None)
    spec = spec_from_file_location(MODULE, path) if path else None
    if spec is None or spec.loader is None:
        return None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    sys.modules[MODULE] = module
    return module
