"""Who changes the cluster: a command, or an administrator's page."""

from typing import Protocol

from dfs.client import Client
from dfs.client.tree import Tree
from dfs.messages.common import Credentials


class Operator(Protocol):
    """An open client, and the user for whom it acts."""

    @property
    def client(self) -> Client: ...
    @property
    def tree(self) -> Tree: ...
    @property
    def caller(self) -> Credentials: ...
