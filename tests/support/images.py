"""Sample images for tests of previews."""

from __future__ import annotations

from pathlib import Path

# 400 by 200, red on the left
HEIC = (Path(__file__).parents[1] / "gateway/web/red-blue.heic").read_bytes()
