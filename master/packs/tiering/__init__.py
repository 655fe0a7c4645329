"""Two-way tiers: which idle files return to their class, and which leave one with `--idle auto`.

    heat        decayed counts of uses                                   pure
    returning   the guard against backups, and the daily budget          pure
    learning    the table of `--idle auto`                               pure
    ledgers     a class's daily counts                                   pure
    census      the hot and cold files of each class
    service     the leader's part: it feeds these, and commits results

Only the leader runs the policy. The log has its results (`master.state.packs.idleness`), so
floating point cannot make masters differ (C7). `scripts/bench/tiers.py` replays traces through it.
"""
