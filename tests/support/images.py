"""Sample images for tests of previews."""

import io
from colorsys import hls_to_rgb
from math import sin
from pathlib import Path
from random import Random

from PIL import Image, ImageDraw

# 400 by 200, red on the left
HEIC = (Path(__file__).parents[1] / "gateway/web/red-blue.heic").read_bytes()


def landscape(chance: Random, width: int) -> bytes:
    """Return a JPEG of hills under a sky."""
    height, hue = width * 2 // 3, chance.random()
    picture = Image.new("RGB", (width, height))
    draw = ImageDraw.Draw(picture)

    def colour(shift: float, light: float) -> tuple[int, ...]:
        return tuple(int(255 * part) for part in hls_to_rgb(hue + shift, light, 0.5))

    for y in range(height):
        draw.line((0, y, width, y), colour(0.3 * y / height, 0.55 + 0.5 * y / height))
    x, y, radius = chance.uniform(0.3, 0.7) * width, chance.uniform(0.2, 0.4) * height, width / 18
    draw.ellipse((x - radius, y - radius, x + radius, y + radius), "#fff6dc")
    for layer in range(4):
        waves = [
            (chance.uniform(3, 9) * k / width, chance.uniform(0, 7), 0.06 / k) for k in (1, 2, 5)
        ]
        line = [
            (x, height * (0.5 + 0.12 * layer + sum(a * sin(x * f + p) for f, p, a in waves)))
            for x in range(width + 1)
        ]
        draw.polygon([*line, (width, height), (0, height)], colour(0, 0.55 - 0.13 * layer))
    picture.save(data := io.BytesIO(), "JPEG", quality=85)
    return data.getvalue()
