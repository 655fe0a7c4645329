"""Read-ahead across files (`docs/internals/data-path.md`).

patterns      which files of a directory are likely to be read next
prefetcher    the predicted files, their budget, and for how long their bytes are valid
whole_chunks  fetching a batch of them
first_read    handing a file over to its reader
"""
