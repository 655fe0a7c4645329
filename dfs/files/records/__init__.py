"""The gateways' records, for those who must keep them right without knowing their types.

`catalogue` declares each kind once, in the terms of `schema`. `upkeep` uses only that to make
records follow copied files, and to remove those of a person or of lost files.
"""
