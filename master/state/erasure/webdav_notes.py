"""Removes WebDAV's note of earlier names from a folder (X11), from level 18 on.

The note is no data of the users. So neither the folder's flags nor a volume's hold protect it.
"""

import errno

from dfs.errors import ignoring
from dfs.messages.common import Done
from dfs.net.rpc.codec import Message
from dfs.rules.namespace.vacated import VACATED
from dfs.rules.namespace.xattrs import remove_unchecked
from master.state.files import effects
from master.state.transaction import Transaction


class DropVacated(Message, tag=1471):
    """No client may hold a lease on the folder."""

    folder: int


def drop_vacated(transaction: Transaction, command: DropVacated) -> Done:
    rows = transaction.rows()
    with ignoring(errno.ENOENT, errno.ENODATA):
        remove_unchecked(rows, rows.inode(command.folder), VACATED)
        effects.carry_out(transaction, rows, has_trash=False)
    return Done()
