"""Maps each operation of the namespace to the function that implements it."""

from collections.abc import Callable
from typing import Any

from dfs.messages import operations as messages
from dfs.messages.common import Attributes, Done
from dfs.rules.namespace import (
    attributes,
    cloning,
    contents,
    creation,
    junctions,
    quotas,
    removal,
    renaming,
    storage_classes,
    xattrs,
)
from dfs.rules.namespace.rows import Rows

RULES: dict[type, Callable[[Rows, Any], Attributes | Done]] = {
    messages.Create: creation.create,
    messages.MakeNode: creation.make_node,
    messages.MakeDirectory: creation.make_directory,
    messages.MakeSymlink: creation.make_symlink,
    messages.MakeLink: creation.make_link,
    messages.Unlink: removal.unlink,
    messages.RemoveDirectory: removal.remove_directory,
    messages.Rename: renaming.rename,
    messages.SetAttributes: attributes.set_attributes,
    messages.ChargeDirectory: quotas.charge_directory,
    messages.SetBirthTimes: attributes.set_birth_times,
    messages.SetXattr: xattrs.set_xattr,
    messages.RemoveXattr: xattrs.remove_xattr,
    messages.CommitWrite: attributes.commit_write,
    messages.SetContents: contents.set_contents,
    messages.CreateSmallFile: contents.create_small_file,
    messages.CloneChunks: cloning.clone_chunks,
    messages.SetQuota: quotas.set_quota,
    messages.InheritQuota: quotas.inherit_quota,
    messages.SetClass: storage_classes.set_class,
    messages.MakeJunction: junctions.make_junction,
    messages.RemoveJunction: junctions.remove_junction,
}
