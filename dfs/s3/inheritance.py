"""The former place of `dfs.files.inheritance`."""

from dfs.files.inheritance import take_after as take_after
