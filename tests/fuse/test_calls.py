"""The compiled part of the mount: whether it is the one that belongs to this source."""

from types import ModuleType

from fuse import calls


def test_what_is_there_fits() -> None:
    assert calls.WHY_NOT == ""


def test_one_that_was_built_from_an_older_source_is_not_used() -> None:
    """After a `git pull`, say: a mount that begins all the same would answer EIO to everything."""
    found, why_not = calls.fitting(ModuleType("_calls"))
    assert found is None
    assert "scripts/quickstart builds it anew" in why_not
