"""Files for programs that serve users: acting as a user, finding by id, small documents.

`audit` reads and writes the audit trail, and `rewind` takes a folder back to an earlier moment.
"""
