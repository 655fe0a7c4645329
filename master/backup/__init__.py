"""Dumps of the metadata, and founding a new group of masters from a dump or a survivor.

`dumps` makes dumps while a master runs, and `format` defines their format. `recorder` continues a
large one with files of `changes`. `opening` reports what is wrong with a state on disk.
`refounding` founds a new group from a dump or from a `survivor`.
`command` and `actions` implement `dfs meta`.
"""
