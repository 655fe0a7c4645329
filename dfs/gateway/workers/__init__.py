"""Processes that parse users' files, so that a bug in a parser gains an attacker nothing.

`pool` runs them, `confinement` locks them in, and `extraction` is the one that reads documents,
with `office`, `workbook` and `office_xml`. `plain_text` finds the encoding of text.
"""
