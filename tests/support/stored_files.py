"""The contents of a cluster's data directories, for comparison."""

from pathlib import Path


def files(root: Path) -> dict[str, bytes]:
    """Every file with its contents, but for locks and what processes have logged."""
    paths = [path for path in root.rglob("*") if path.is_file() and path.parent.name != "logs"]
    return {str(p.relative_to(root)): p.read_bytes() for p in paths if "lock" not in p.name}
