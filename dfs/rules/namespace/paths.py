"""Splits and joins the cluster's paths, which are bytes. Pure."""

HIDDEN = b".dfs-s3"  # names that begin like this are reserved, in every directory


def join(directory: bytes, name: bytes) -> bytes:
    """The path of a name in a directory."""
    return directory.rstrip(b"/") + b"/" + name


def base_name(path: bytes) -> bytes:
    """The last component, b"" for a root."""
    return path.rstrip(b"/").rpartition(b"/")[2]


def parent_of(path: bytes) -> bytes:
    """The path without its last component."""
    return path.rstrip(b"/").rpartition(b"/")[0] or b"/"
