"""Lets a session without root show a new leader that an earlier one gave it an inode.

Closing a directory recalls nothing below it. So an unmodified client may own an inode that it no
longer reaches, and have changes of it. Without a proof, its report looks like a guessed number.

A proof is the first 16 bytes of an HMAC-SHA256 under a cluster key. Clients do not look into it.
"""

import hmac

from dfs.messages.credentials import Credential
from dfs.messages.metadata import RegisterOpens
from dfs.messages.rows import Rows
from dfs.rules.namespace import rights
from dfs.rules.namespace.records import Inode
from master.shared import Shared

PROOF_BYTES = 16


def for_rows(shared: Shared, credential: Credential, session: int, rows: Rows) -> dict[int, bytes]:
    """Return proofs for the owned inodes of other users. A user always reaches their own."""
    owned = [Inode.decode(one.inode, one.row) for one in rows.inodes if one.owned and one.row]
    return {
        inode.number: _proof(shared.endpoint.keyring.first, credential, session, inode.number)
        for inode in owned
        if not rights.can_be_owner(credential, inode)
    }


def is_proven(shared: Shared, credential: Credential, report: RegisterOpens, inode: int) -> bool:
    return inode in report.proofs and any(
        hmac.compare_digest(report.proofs[inode], _proof(key, credential, report.session, inode))
        for key in shared.endpoint.keyring.keys
    )


def _proof(key: bytes, credential: Credential, session: int, inode: int) -> bytes:
    text = b"dfs ownership %d %d %d" % (credential.number, session, inode)
    return hmac.digest(key, text, "sha256")[:PROOF_BYTES]
