"""Operators' mistakes, and what `dfs status` and the cluster make of them."""
