"""How encrypted disks are told of: in a word, or with the names of those that are not."""

from dfs.admin.chunkservers import disk_table, joined
from dfs.cli.operators.encryption import encryption_line
from tests.cli.plain import DISK, IDLE, answers, but, servers, status


def line(masters: str, first: str, swap: str = "none") -> str:
    """The first chunkserver may differ from the rest, which are like the masters."""
    disk = but(DISK, encrypted=masters, swap_encrypted="none")
    odd = but(DISK, encrypted=first, swap_encrypted=swap)
    all = [but(each, disks=(disk,)) for each in servers()]
    leader = status(encrypted=masters, servers=(but(all[0], disks=(odd,)), *all[1:]))
    told = [but(answer.status, encrypted=masters) for answer in answers(leader) if answer.status]
    asked = [
        type(answer)(answer.address, s) for answer, s in zip(answers(leader), told, strict=True)
    ]
    return encryption_line(asked, joined(leader, IDLE))


def test_a_cluster_that_is_all_alike_takes_a_word() -> None:
    assert [line(word, word) for word in ("yes", "no", "unknown", "")] == [
        "encrypted disks: yes",
        "encrypted disks: no",
        *["encrypted disks: unknown"] * 2,
    ]


def test_what_differs_is_named() -> None:
    assert line("yes", "no") == "encrypted disks: no for chunkserver 1 at /data; yes for the rest"
    text = "no for swap of chunkserver 1; unknown for chunkserver 1 at /data; yes for the rest"
    assert line("yes", "", "no") == f"encrypted disks: {text}"
    names = "master 1, master 2, master 3 and 2 more"
    assert line("no", "yes") == f"encrypted disks: no for {names}; yes for the rest"


def test_the_table_of_disks_says_it_for_each() -> None:
    for encrypted, swap, told in (
        ("yes", "none", "yes"),
        ("yes", "no", "yes, swap no"),
        ("no", "no", "no"),
        ("", "", "unknown"),
    ):
        disk = but(DISK, encrypted=encrypted, swap_encrypted=swap)
        head, first, *_ = disk_table(joined(status(servers=servers(disks=(disk,))), IDLE))
        assert first[head.index("encrypted") :] == told
