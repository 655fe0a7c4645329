"""The former place of `dfs.files.leftovers`."""

from dfs.files.leftovers import Leftovers as Leftovers
