"""WebDAV below /dav/: RFC 4918 classes 1 and 2, with the quota properties of RFC 4331.

`methods` has the routes. `resources` finds what a path names, and evaluates the header `If`.
Rights, saving, downloads and trees are those of the REST calls.
"""
