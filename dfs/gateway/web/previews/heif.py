"""Decodes HEIC pictures with the system's libheif, which gets the distribution's security updates.

Only the confined worker uses this. Nothing is freed, since that process ends after one picture.
"""

import ctypes
from ctypes import byref, c_int, c_size_t, c_void_p
from typing import Any

from PIL import Image

_RGB, _INTERLEAVED_RGBA, _INTERLEAVED = 1, 11, 10  # colour space, chroma and channel of heif.h
_SIDES = "width", "height"


class _Error(ctypes.Structure):
    _fields_ = (("code", c_int), ("subcode", c_int), ("message", ctypes.c_char_p))


def is_heif(data: bytes) -> bool:
    """Whether a file begins like one of these."""
    return data[4:8] == b"ftyp"


class Decoder:
    """Loads the library and its plugins. Raises OSError if it is not installed."""

    def __init__(self) -> None:
        self._library = ctypes.CDLL("libheif.so.1")
        if hasattr(self._library, "heif_init"):  # since 1.13
            self._call("heif_init", _Error, None)

    def picture(self, data: bytes, pixels_max: int) -> Image.Image:
        """Return the primary picture, turned upright. Raises ValueError."""
        context = c_void_p(self._call("heif_context_alloc", c_void_p))
        handle, image, stride = c_void_p(), c_void_p(), c_int()
        if hasattr(self._library, "heif_context_set_max_decoding_threads"):
            self._call("heif_context_set_max_decoding_threads", None, context, 0)
        self._do(
            "heif_context_read_from_memory_without_copy", context, data, c_size_t(len(data)), None
        )
        self._do("heif_context_get_primary_image_handle", context, byref(handle))
        width, height = (
            self._call(f"heif_image_handle_get_{side}", c_int, handle) for side in _SIDES
        )
        if width * height > pixels_max:
            raise ValueError("the picture is too large")
        self._do("heif_decode_image", handle, byref(image), _RGB, _INTERLEAVED_RGBA, None)
        width, height = (
            self._call(f"heif_image_get_{side}", c_int, image, _INTERLEAVED) for side in _SIDES
        )
        plane = self._call(
            "heif_image_get_plane_readonly", c_void_p, image, _INTERLEAVED, byref(stride)
        )
        pixels: Any = memoryview((ctypes.c_char * (stride.value * height)).from_address(plane))
        # Without an alpha channel Pillow scales it without a second copy.
        mode = (
            "RGBA" if self._call("heif_image_handle_has_alpha_channel", c_int, handle) else "RGBX"
        )
        found = Image.frombuffer(mode, (width, height), pixels, "raw", mode, stride.value, 1)
        if size := self._call("heif_image_handle_get_raw_color_profile_size", c_size_t, handle):
            profile = ctypes.create_string_buffer(size)
            self._do("heif_image_handle_get_raw_color_profile", handle, profile)
            found.info["icc_profile"] = profile.raw
        return found

    def _call(self, name: str, result: Any, *arguments: object) -> Any:
        function = getattr(self._library, name)
        function.restype = result
        return function(*arguments)

    def _do(self, name: str, *arguments: object) -> None:
        error = self._call(name, _Error, *arguments)
        if error.code:
            raise ValueError(error.message)
