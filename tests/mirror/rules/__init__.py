"""A scene for each rule of `dfs.mirror`, and the mutants that it has to catch."""

from tests.mirror.rules import protection, rounds
from tests.mirror.rules.common import MUTANTS, SCENES

__all__ = ["MUTANTS", "SCENES", "protection", "rounds"]
