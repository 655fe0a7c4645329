"""The replicated state of mirroring, from level 7 on. `dfs.mirror` has the rules.

commands   its commands of the log
records    the site's role, its marks, staged rows and the map of chunks: formats and look-ups
staging    keeps the rows and chunks of a round
landing    moves them into the file system
pins       keeps one version of a file for a slow reader
"""
