"""Where to look for the leader."""

from dfs.config import Client
from dfs.daemon.reloading import take_over
from dfs.net.rpc.master_addresses import KnownMasters


def test_what_was_told_and_the_configured_are_asked_in_turn() -> None:
    known = KnownMasters(Client("c", "key", ("a", "b")))
    assert known.learn(("b", "c"))
    assert known.all == ("b", "a", "c")


def test_the_same_members_in_any_order_are_not_new() -> None:
    known = KnownMasters(Client("c", "key", ("a", "b")))
    assert not known.learn(("b", "a"))
    assert set(known.all) == {"a", "b"}


def test_each_is_asked_in_turn_and_a_stranger_leads_to_the_first() -> None:
    known = KnownMasters(Client("c", "key", ("a", "b")))
    assert [known.after(address) for address in ("a", "b", "gone")] == ["b", "a", "a"]


def test_addresses_that_an_operator_changes_meanwhile_are_tried() -> None:
    config = Client("c", "key", ("a", "b"))
    known = KnownMasters(config)
    known.learn(("a", "b"))
    assert take_over(config, Client("c", "key", ("x", "y"))) == (["masters"], [])
    assert known.all == ("a", "x", "b", "y")
    assert known.after("a") == "x"  # old addresses may each cost seconds
    assert known.learn(("x", "y"))
    assert "a" not in known.all
