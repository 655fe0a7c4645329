"""The former place of `dfs.files.content`."""

from dfs.files.content import Content as Content
from dfs.files.content import transfer as transfer
