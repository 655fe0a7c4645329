"""The worker that reads a picture and writes a smaller one as WebP.

Decoders of pictures have had many bugs, and users choose their input. So each picture has a process
of its own (`dfs.gateway.workers.pool`), which is confined before it decodes a byte.
"""

from __future__ import annotations

import io
import sys
from typing import TYPE_CHECKING

from dfs.gateway.workers.confinement import NO_LIBHEIF, NO_SECCOMP, confine

if TYPE_CHECKING:
    from PIL import Image

FORMATS = ("JPEG", "PNG", "GIF", "WEBP", "BMP", "TIFF")
PIXELS_MAX = 120_000_000


def preload() -> None:
    """Load all decoders."""
    from PIL import Image, ImageCms, ImageOps  # noqa: F401  Pillow loads ImageCms late, for Lab

    from dfs.gateway.web.previews import heif  # noqa: F401

    Image.init()


def main(size: int) -> None:
    """Write the thumbnail of standard input."""
    sys.stdout.buffer.write(_thumbnail(sys.stdin.buffer.read(), size))


def _thumbnail(data: bytes, size: int) -> bytes:
    from PIL import Image, ImageOps

    from dfs.gateway.web.previews import heif

    preload()
    Image.MAX_IMAGE_PIXELS = PIXELS_MAX // 2  # Pillow refuses twice this number
    try:
        decoder = heif.Decoder() if heif.is_heif(data) else None
    except OSError:
        return NO_LIBHEIF
    try:
        confine()
    except OSError:
        return NO_SECCOMP
    if decoder is None:
        picture = _in_eight_bits(Image.open(io.BytesIO(data), formats=FORMATS))
    else:
        picture = decoder.picture(data, PIXELS_MAX)
    picture.thumbnail((size, size))
    ImageOps.exif_transpose(picture, in_place=True)
    profile = picture.info.get("icc_profile") if picture.mode.startswith("RGB") else None
    small = io.BytesIO()
    picture.convert("RGBA").save(small, "WEBP", quality=80, method=2, icc_profile=profile)
    return small.getvalue()


def _in_eight_bits(picture: Image.Image) -> Image.Image:
    """Return a picture that can be scaled smoothly. Pillow would clip deeper grey to white."""
    if picture.mode in ("1", "P"):
        return picture.convert("RGBA")
    if not picture.mode.startswith(("I", "F")):
        return picture
    deep = picture.convert("F")
    brightest = deep.getextrema()[1]
    assert isinstance(brightest, float)
    white = 65535.0 if picture.mode.startswith("I;16") else max(brightest, 1.0)
    grey = deep.point(lambda value: value * (255 / white)).convert("L")
    grey.info["exif"] = picture.getexif().tobytes()
    return grey
