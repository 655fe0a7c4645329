"""One open file: what is known, cached and buffered of it here, and which writes have failed.

`open_file` is what users hold. Handles of one inode share its `state`. `write_back` brings `dirty`
data to its chunks and has sizes committed. `reader` answers from the `read_cache` and reads ahead.
`modification` changes the file, `data_cache` and `inline_data` cache its data, and `deferred_size`
and `sizes` pass its size on. `data_versions` and `write_errors` are kept after the last handle is
closed.
"""
