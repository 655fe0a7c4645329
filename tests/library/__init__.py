"""The Python library, fsspec and the small installation, against a real cluster."""
