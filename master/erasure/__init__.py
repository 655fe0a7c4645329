"""Erasure: takes a path or a person out of the present and all history (docs/internals/erasure.md).

    service       the leader's handlers, and the job that takes each erasure through its stages
    ledger        commits changes of their records
    names         reads the names that inodes have or had
    selection     decides which inodes are taken
    copies        finds other files that may have their data
    documents     finds and cleans the gateways' records
    planning      puts these together, for a dry run and for each round
    removal       the stage that changes the present
    history       the stage that changes snapshots
    cleaning      has all processes take dead data out of their files
    own_files     that work in each master
    report        says what has become of each place

`master.state.erasure` is the replicated part.
"""
