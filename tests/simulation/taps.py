"""Wraps methods of the real classes, for monitors that observe and mutants that plant faults.

At its end, `Taps` removes all wrappers in reverse order, so that a run leaves no trace in the
process. A later wrapper wraps the earlier ones. Mutants are installed first, so monitors see their
effects.
"""

import inspect
import textwrap
from collections.abc import Callable
from types import TracebackType
from typing import Any

_MISSING = object()


class Taps:
    """A context that restores all replaced attributes at its end.

    Calls whose first argument `is_exempt` go to the original functions.
    """

    def __init__(self, is_exempt: Callable[[object], bool] | None = None) -> None:
        self._is_exempt = is_exempt
        self._undo: list[Callable[[], None]] = []

    def __enter__(self) -> Taps:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.remove()

    def remove(self) -> None:
        """Restore all attributes now."""
        while self._undo:
            self._undo.pop()()

    def replace(self, owner: Any, name: str, value: Any) -> None:
        """Set a class's or module's attribute, which must exist; staticmethods stay such."""
        original = getattr(owner, name)  # a misspelt name is an error, not a tap that does nothing
        old, is_exempt = vars(owner).get(name, _MISSING), self._is_exempt

        def either(*arguments: Any, **named: Any) -> Any:
            return (original if is_exempt(arguments[0]) else value)(*arguments, **named)

        setattr(owner, name, either if is_exempt and callable(value) else value)

        def undo() -> None:
            if old is _MISSING:
                delattr(owner, name)
            else:
                setattr(owner, name, old)

        self._undo.append(undo)

    def around(self, owner: type, name: str, wrapper: Callable[..., Any]) -> None:
        """Call `wrapper(original, self, *arguments)` in place of a method, async ones included."""
        original = getattr(owner, name)

        def method(self: Any, *arguments: Any, **named: Any) -> Any:
            return wrapper(original, self, *arguments, **named)

        self.replace(owner, name, method)

    def edit(self, function: Callable[..., Any], old: str, new: str) -> None:
        """Replace a text that occurs once in a function's source, wherever it was imported."""
        source = inspect.getsource(function)
        assert source.count(old) == 1, f"{function.__qualname__} has changed"
        edited, found = textwrap.dedent(source.replace(old, new)), {}
        before = function.__code__
        exec(compile(edited, before.co_filename, "exec"), function.__globals__, found)
        function.__code__ = found[function.__name__].__code__
        self._undo.append(lambda: setattr(function, "__code__", before))
