"""Notes in which respects a node differs from its snapshot, and which of these must remain. Pure.

Planning and the check of the result both use it, so a difference is either undone or named (R10).
"""

import stat

from dfs.errors import quoted
from dfs.files.rewind.folder import Folder
from dfs.files.rewind.nodes import Node, Reason, Remainder, permissions_differ
from dfs.messages.common import Attributes
from dfs.messages.rewind import Comparison
from dfs.rules.namespace import flags
from dfs.rules.namespace.permissions import owns
from dfs.rules.namespace.rewinding import CAPABILITY, SAMBA_ACL, may_chmod


def note_differences(node: Node, comparison: Comparison, folder: Folder) -> None:
    """Compare a node's `frozen` state with the present one, if it has one."""
    frozen, present = node.frozen, node.present
    node.has_identity = comparison.has_identity
    if comparison.is_erased:  # R6
        node.leave()
    elif frozen is not None:
        if present is not None:
            _note_changes(node, frozen, present, comparison, folder)
        _note_system_xattrs(node, comparison, folder)
        _note_marks(node, frozen, comparison)


def _note_changes(
    node: Node, frozen: Attributes, present: Attributes, comparison: Comparison, folder: Folder
) -> None:
    caller, has_key = folder.files.caller, folder.files.client.rights is None
    node.contents = not comparison.same_contents
    is_regrouped = frozen.gid != present.gid and frozen.uid == present.uid
    differ = permissions_differ(frozen, present, with_owner=caller.uid == 0)
    node.permissions = differ or is_regrouped or not comparison.same_default_acl
    if frozen.uid != present.uid and caller.uid != 0:
        node.remains += (Remainder.OWNER,)
    node.attributes = not comparison.same_xattrs
    if stat.S_ISREG(frozen.mode) and frozen.mtime_ns != present.mtime_ns:
        if folder.has_root or owns(present, caller):
            node.attributes = True
        else:
            node.remains += (Remainder.MTIME,)
    if not comparison.same_description:
        if has_key and (node.contents or may_chmod(present, caller)):
            node.attributes = True
        else:
            node.remains += (Remainder.DESCRIPTION,)
    if has_key:  # a credential must not decide what a share shows
        node.attributes |= comparison.lacks_identity
    if stat.S_ISDIR(frozen.mode) and frozen.storage_class != present.storage_class:
        node.remains += (Remainder.CLASS,)


def _note_system_xattrs(node: Node, comparison: Comparison, folder: Folder) -> None:
    """Root restores them. For others, those return that restored contents would lack.

    Samba's ACL is a permission, so it returns with the contents for their owner, too.
    """
    caller, returns = folder.files.caller, node.contents or node.present is None
    every = (*comparison.missing_xattrs, *comparison.changed_xattrs, *comparison.added_xattrs)
    differing = [name for name in every if name != CAPABILITY or not comparison.had_capability]
    if folder.has_root and caller.uid == 0:
        node.system_xattrs = tuple(differing)
    elif folder.has_root and returns:
        own = [SAMBA_ACL] if may_chmod(node.known, caller) else []
        allowed = (*comparison.missing_xattrs, *own)
        node.system_xattrs = tuple(name for name in differing if name in allowed)
    node.attributes |= node.present is not None and bool(node.system_xattrs)
    if staying := [name for name in differing if name not in node.system_xattrs]:
        node.remains += (f"only root can restore {', '.join(map(quoted, staying))}",)
    if returns and SAMBA_ACL in staying and SAMBA_ACL not in comparison.added_xattrs:
        node.leave(Reason.WOULD_OPEN)


def _note_marks(node: Node, frozen: Attributes, comparison: Comparison) -> None:
    """A snapshot hides a file's set-id bits in `rdev`."""
    kept = None if node.contents else node.present
    if stat.S_ISREG(frozen.mode) and frozen.rdev & ~(kept.mode if kept else 0):
        node.remains += (f"{Remainder.SET_ID} `chmod {stat.S_IMODE(frozen.mode) | frozen.rdev:o}`",)
    differing = (*comparison.missing_xattrs, *comparison.changed_xattrs)
    if comparison.had_capability and (kept is None or CAPABILITY in differing):
        node.remains += (Remainder.CAPABILITY,)
    if (frozen.flags ^ (kept.flags if kept else 0)) & flags.KNOWN:
        node.remains += (Remainder.FLAGS,)
