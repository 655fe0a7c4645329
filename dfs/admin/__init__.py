"""What the commands and the web pages for operators share: views of a cluster, and its changes.

`health` judges the cluster, and `chunkservers` describes servers and disks. `volumes`,
`credentials` and `shards` create and change these. `formatting` formats numbers and tables.
"""
