"""Rules and formats on which several kinds of processes have to agree. None of them does I/O.

`namespace` has the POSIX rules, `chunk` the formats of stored data, `damage` the detection of
ransomware, and `levels` the feature levels of rolling upgrades.
"""
