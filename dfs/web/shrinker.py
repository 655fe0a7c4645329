"""A program that reads a picture and writes a smaller one as WebP: `shrinker.py SIZE PATH...`.

Decoders of pictures have had many bugs, and users choose their input. So this is a process of its
own, which imports nothing of dfs. It loads its code from the PATHs first. Before it reads a byte it
limits its memory and time, and gives up root and the right to open any file or socket.
"""

from __future__ import annotations

import errno
import io
import os
import resource
import sys
from collections.abc import Mapping

FORMATS = ("JPEG", "PNG", "GIF", "WEBP", "BMP", "TIFF", "HEIF")
PIXELS_MAX = 120_000_000
NOBODY = 65534
LIMITS = {
    resource.RLIMIT_AS: 1 << 30,
    resource.RLIMIT_CPU: 15,
    resource.RLIMIT_FSIZE: 16 << 20,
    resource.RLIMIT_CORE: 0,
    resource.RLIMIT_NOFILE: 0,
}


def confine(limits: Mapping[int, int] = LIMITS) -> None:
    """Give up what decoding does not need. It cannot be undone."""
    for kind, most in limits.items():
        hard = resource.getrlimit(kind)[1]
        limit = most if hard == resource.RLIM_INFINITY else min(most, hard)
        resource.setrlimit(kind, (limit, limit))
    try:
        if os.getuid() == 0:
            os.setgid(NOBODY)
            os.setgroups([])
            os.setuid(NOBODY)
    except OSError as error:
        if error.errno != errno.EINVAL:  # a user namespace that has no other user
            raise


def main(size: int) -> None:
    import pi_heif
    from PIL import Image, ImageOps

    Image.init()
    pi_heif.register_heif_opener(decode_threads=1)
    Image.MAX_IMAGE_PIXELS = PIXELS_MAX // 2  # Pillow refuses twice this number
    confine()
    picture: Image.Image = Image.open(io.BytesIO(sys.stdin.buffer.read()), formats=FORMATS)
    if picture.mode in ("1", "P"):  # these would be scaled without smoothing
        picture = picture.convert("RGBA")
    picture.thumbnail((size, size))
    ImageOps.exif_transpose(picture, in_place=True)
    profile = picture.info.get("icc_profile") if picture.mode.startswith("RGB") else None
    small = io.BytesIO()
    picture.convert("RGBA").save(small, "WEBP", quality=80, method=2, icc_profile=profile)
    sys.stdout.buffer.write(small.getvalue())


if __name__ == "__main__":
    sys.path += sys.argv[2:]
    main(int(sys.argv[1]))
