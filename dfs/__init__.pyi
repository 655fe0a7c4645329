# What `__init__.py` imports at its first use, for type checkers and editors.
from dfs import aio as aio
from dfs.library.blocking import FileSystem as FileSystem
from dfs.library.blocking import connect as connect
from dfs.library.records import Change as Change
from dfs.library.records import Changes as Changes
from dfs.library.records import Entry as Entry
from dfs.library.records import Matches as Matches
from dfs.library.records import Snapshot as Snapshot
from dfs.library.records import Stat as Stat
from dfs.library.records import Version as Version

__version__: str
