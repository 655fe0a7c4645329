"""What operators see of a cluster, computed from the masters' answers without I/O.

`health` judges the cluster, with `master_health` and `setup_health`; `findings` has the result
types. `chunkservers` describes servers and disks. `formatting` formats numbers and tables.
"""
