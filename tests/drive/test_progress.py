"""What the status says while large files travel."""

from random import Random

import pytest

from tests.drive.devices import with_drives

SIZE_BYTES, REQUEST_S = 24 << 20, 2.0


@pytest.mark.parametrize("is_upload", [True, False])
def test_the_bytes_left_fall_within_a_file_and_the_estimate_is_near(tmp_path, is_upload) -> None:
    async def main(drives):
        device, shown = await drives.device(), {}
        device.write("large", Random(1).randbytes(SIZE_BYTES))
        if not is_upload:
            await device.sync()
            device = await drives.device()
        is_piece = lambda route: route.startswith(("/files/upload/", "/sync/read"))  # noqa: E731
        device.link.fate = lambda route: (REQUEST_S if is_piece(route) else 0.001, "")
        drives.nursery.start_soon(lambda: device.run(once=False))
        while device.engine is None or device.engine.phase != "synced":
            await drives.clock.sleep(0.1)
            status = device.engine.status()
            shown.setdefault(status.left_bytes, (status.left_s, drives.clock.monotonic()))
        midway = [shown[left] for left in shown if 0 < left < SIZE_BYTES]
        assert len(midway) >= 2, shown
        for left_s, at_s in midway:
            assert at_s + left_s == pytest.approx(drives.clock.monotonic(), abs=REQUEST_S)

    with_drives(tmp_path, main)
