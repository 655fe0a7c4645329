"""See the top of `_runs.c`."""

def answer(
    device: int,  # must not block
    memory: bytearray,  # for the largest request
    pause_s: float,  # without a request, after which the run ends
    writer: tuple[int, int, int, int, int],
    limits: tuple[int, int, int, float],
) -> tuple[list[tuple[int, bytes]], float, int, int, bytes]: ...  # `fuse.runs.Answered`
