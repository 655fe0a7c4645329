"""A model of the lease protocol (leases.md), explored over every order of events in small runs.

    model.py                      the protocol, in all scenarios: finds nothing
    model.py --mutant NAME        one rule left out: prints the shortest story that breaks it
    model.py --mutants            each of them must be found

Two clients and one leader after another. Inode 0 is a directory with one name, which leads to
inode 1 or 2. The only change is a rename over that name: it changes the directory and the inode
that loses the name, so which rows change depends on the changes before it. A client keeps rows and
answers from them; what the masters have applied last is the truth.

Messages of one connection keep their order. What was on its way when a connection ended, or when
another one was made, is heard late or never. Time is an assumption: a client that is cut off stops
answering before the leader takes its leases for void. Of the directory's rows only one is modelled,
and that a client keeps its lease for the others when it forgets that one.

Exclusive leases and batches are to come: `Client.leases` and `State.held` then say how strong a
lease is, `Client` has rows of its own that wait, and `Master.pass_gate` is the resident.
"""

import argparse
import sys
import time
from collections import deque
from collections.abc import Iterator
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

CLIENTS, INODES = range(2), range(3)
DIRECTORY = 0
CHANGE, SILENT, BACK = "change", "silent", "back"  # commands in the log
MUTANTS = {  # by the scenario that finds them
    "one change": {
        "busy-lease": "a lease is given for an inode that is about to change",
        "early-answer": "a recall is answered before the rows are forgotten",
        "sender-spared": "the sender is not asked about inodes that it does not name either",
        "sender-believes": "the sender keeps rows that arrive while its operation is on its way",
        "gives-up": "the sender believes again when it has given up waiting for the answer",
        "lease-covers": "rows that came without a lease are kept, since the inode's lease is held",
        "joined-question": "a question is answered by rows that were asked for before it",
    },
    "two changes": {
        "one-run": "the operation is not run again after the recalls",
        "kernel-lock": "a recall waits for the client's own operation in that directory",
    },
    "leases given back": {
        "crossed-return": "a lease that arrives while it is being given back is kept",
    },
    "given back, a connection breaks": {
        "late-return": "a lease given back on an earlier connection is taken for the new one",
    },
    "a connection breaks": {
        "half-forgotten": "a new leader is not told of what the kernel has still to forget",
        "old-answer": "a recall's answer counts for the same operation, sent again meanwhile",
        "late-grant": "a lease is accepted on an earlier connection than the last introduction",
        "recall-once": "a recall lost with its connection is not repeated",
    },
    "a connection breaks, two changes": {
        "late-operation": "operations and their answers on an earlier connection still count",
    },
    "a connection breaks, a leader dies": {
        "answer-from-the-run": "a repeated operation is answered before the first one is applied",
        "late-introduction": "an introduction overtaken by the next one replaces it",
    },
    "a leader dies": {
        "old-gate": "what waited at the gate of an earlier leadership still passes it",
        "no-wait": "a new leader does not wait until all clients have told what they hold",
        "not-told": "connections outlive a leadership, so nobody tells the next what it holds",
    },
    "a client falls silent": {
        "from-the-reply": "the right to answer outlives the leader's patience",
    },
    "a client falls silent, a leader dies": {
        "silence-keeps": "a client whose right ran out keeps its rows until it is told",
        "silence-takes": "rows that arrive when the right has run out are kept",
        "note-overlooked": "a lease is given while the note of the client's silence is on its way",
    },
}
Message = tuple[Any, ...]


class Value(Struct, frozen=True, gc=False, cache_hash=True):
    """A search mostly copies and hashes these, which named tuples would do far more slowly."""


class Row(Value):
    change: int = 0  # the newest change of it
    leads_to: int = 0  # of the directory: where its name leads


class Command(Value):
    kind: str
    client: int
    number: int = 0  # of the operation, among those of its client
    link: int = 0  # the connection on which it came
    busy: frozenset[int] = frozenset()


class Disk(Value):
    """The replicated state."""

    rows: tuple[Row, ...] = (Row(0, 1), Row(), Row())
    changes: int = 0
    performed: tuple[int, ...] = (0,) * len(CLIENTS)  # the last operation of each client
    silent: frozenset[int] = frozenset()  # clients noted as silent

    def touched(self, command: Command) -> frozenset[int]:
        """The inodes whose rows the command will change."""
        if command.kind != CHANGE or command.number <= self.performed[command.client]:
            return frozenset()
        return frozenset((DIRECTORY, self.rows[DIRECTORY].leads_to))

    def apply(self, command: Command) -> Disk:
        if command.kind == SILENT:
            return replace(self, silent=self.silent | {command.client})
        if command.kind == BACK:
            return replace(self, silent=self.silent - {command.client})
        if not self.touched(command):
            return self  # it was performed before
        change, victim = self.changes + 1, self.rows[DIRECTORY].leads_to
        rows = put(self.rows, victim, Row(change))
        rows = put(rows, DIRECTORY, Row(change, 3 - victim))
        performed = put(self.performed, command.client, command.number)
        return replace(self, rows=rows, changes=change, performed=performed)


class Waiting(Value):
    """An operation at the gate."""

    arrival: int  # names it in recalls: an operation may come more than once
    command: Command  # with all inodes that a run has touched so far
    asked: frozenset[tuple[int, int]] = frozenset()  # client, inode: recalled
    forgot: frozenset[tuple[int, int]] = frozenset()  # and answered


class Question(Value):
    number: int
    inode: int
    change: int  # the newest when it was asked: nothing older may be the answer


class Client(Value):
    link: int = 1  # the connection on which it has told what it holds
    right: bool = True  # to answer from its rows
    leases: frozenset[int] = frozenset()
    rows: tuple[Row | None, ...] = (None,) * len(INODES)
    question: Question | None = None
    operation: int = 0  # on its way
    answered: int = 0  # the last one that was
    returning: frozenset[int] = frozenset()  # leases given back, not confirmed
    recalls: tuple[tuple[int, int], ...] = ()  # for which arrival, the inode


class State(Value):
    clients: tuple[Client, ...] = (Client(),) * len(CLIENTS)
    disk: Disk = Disk()
    log: tuple[Command, ...] = ()  # not applied yet
    # In the leader's memory:
    gate: tuple[Waiting, ...] = ()
    held: frozenset[tuple[int, int]] = frozenset()  # client, inode
    told: tuple[int, ...] = (1,) * len(CLIENTS)  # the connection on which each told what it holds
    void: frozenset[int] = frozenset()  # clients taken for silent
    arrivals: int = 0
    left: tuple[Command, ...] = ()  # of a mutant: at the gate of the leadership before
    # On the way:
    links: tuple[int, ...] = (1,) * len(CLIENTS)  # the newest connection of each client
    up: tuple[tuple[Message, ...], ...] = ((),) * len(CLIENTS)
    down: tuple[tuple[Message, ...], ...] = ((),) * len(CLIENTS)
    late_up: tuple[tuple[Message, ...], ...] = ((),) * len(CLIENTS)  # on the connection before
    late_down: tuple[tuple[Message, ...], ...] = ((),) * len(CLIENTS)
    unheard: frozenset[int] = frozenset()  # whose right ran out, and who were not heard since
    # What has happened so far:
    asks: int = 0
    changes: int = 0
    returns: int = 0
    breaks: int = 0
    silences: int = 0
    deaths: int = 0


class Scenario(Value):
    """How often what may happen."""

    name: str
    asks: int
    changes: int
    returns: int = 0
    breaks: int = 0
    silences: int = 0
    deaths: int = 0


SCENARIOS = (
    Scenario("one change", asks=3, changes=1),
    Scenario("two changes", asks=2, changes=2),
    Scenario("leases given back", asks=3, changes=1, returns=1),
    Scenario("a connection breaks", asks=2, changes=1, breaks=1),
    Scenario("a connection breaks, two changes", asks=1, changes=2, breaks=1),
    Scenario("a leader dies", asks=2, changes=1, deaths=1),
    Scenario("a client falls silent", asks=2, changes=1, silences=1),
    Scenario("a client falls silent, a leader dies", asks=1, changes=1, silences=1, deaths=1),
    Scenario("given back, a connection breaks", asks=2, changes=1, returns=1, breaks=1),
    Scenario("a connection breaks, a leader dies", asks=1, changes=1, breaks=1, deaths=1),
)
What = str | tuple[Any, ...]  # its parts become text only for a story
Step = tuple[What, State, bool]  # what happens, what then is, and whether it must happen some day


class Broken(Exception):
    """A property does not hold."""


def put(items: tuple[Any, ...], at: int, value: Any) -> tuple[Any, ...]:
    changed = list(items)
    changed[at] = value
    return tuple(changed)


def set_client(s: State, c: int, client: Client) -> State:
    return replace(s, clients=put(s.clients, c, client))


def new_connection(s: State, c: int) -> State:
    """What is on its way on the one before may be heard late."""
    return replace(
        s,
        links=put(s.links, c, s.links[c] + 1),
        late_up=put(s.late_up, c, s.up[c]),
        late_down=put(s.late_down, c, s.down[c]),
        up=put(s.up, c, ()),
        down=put(s.down, c, ()),
    )


class Master:
    """The leader."""

    def __init__(self, mutant: str | None) -> None:
        self.mutant = mutant

    def hear(self, s: State, c: int, message: Message) -> State:
        link, kind, *rest = message
        if kind == "tell":
            if link < s.told[c] and self.mutant != "late-introduction":
                return s
            return self.pass_gate(self._be_told(s, c, link, *rest))
        old = {"return": "late-return", "change": "late-operation"}.get(kind, "")
        if not s.told[c] or (link != s.told[c] and self.mutant != (old or None)):
            return s
        if kind == "ask":
            return self._answer(s, c, *rest)
        if kind == "return":
            s = replace(s, held=s.held - {(c, rest[0])})
            return self._tell(s, c, link, ("returned", *rest))
        if kind == "change":
            return self._operation(s, Command(CHANGE, c, rest[0], link))
        return self.pass_gate(self._forgotten(s, c, *rest))

    def _operation(self, s: State, command: Command) -> State:
        if self.mutant == "answer-from-the-run" and command in (
            replace(x, link=command.link, busy=frozenset()) for x in s.log
        ):
            return self._tell(s, command.client, command.link, ("changed", command.number))
        arrival = command.number if self.mutant == "old-answer" else s.arrivals + 1
        waiting = Waiting(arrival, command)
        return self.pass_gate(replace(s, gate=(*s.gate, waiting), arrivals=s.arrivals + 1))

    def _be_told(self, s: State, c: int, link: int, leases: frozenset[int]) -> State:
        """What waits for the client, or was asked of it, on an earlier connection is over."""
        gate = tuple(
            w if self.mutant == "recall-once" else replace(w, asked=w.asked & w.forgot)
            for w in s.gate
            if w.command.client != c
        )
        held = frozenset(h for h in s.held if h[0] != c)
        if c in s.void:
            leases = frozenset()
            s = replace(s, log=(*s.log, Command(BACK, c)))
            if self.mutant == "note-overlooked" and c not in s.disk.silent:
                s = replace(s, log=s.log[:-1])
        s = replace(
            s,
            gate=gate,
            held=held | {(c, i) for i in leases},
            told=put(s.told, c, link),
            unheard=s.unheard - {c} if link == s.links[c] else s.unheard,
        )
        s = self._tell(s, c, link, ("welcome", leases))
        return replace(s, void=s.void - {c})

    def _answer(self, s: State, c: int, number: int, i: int) -> State:
        """The rows asked for; what a name leads to comes along."""
        inodes = [i] if i != DIRECTORY else [i, s.disk.rows[i].leads_to]
        if self.mutant == "late-operation":
            inodes = [i]  # the recall of the other would come to the rescue
        leased = [j for j in inodes if self._may_share(s, c, j)]
        rows = tuple((j, s.disk.rows[j], j in leased) for j in inodes)
        s = replace(s, held=s.held | {(c, j) for j in leased})
        return self._tell(s, c, s.told[c], ("rows", number, rows))

    def _may_share(self, s: State, c: int, i: int) -> bool:
        noted = c in s.disk.silent or any(x.client == c and x.kind != CHANGE for x in s.log)
        if self.mutant == "note-overlooked":
            noted = c in s.disk.silent
        busy = any(i in x.busy for x in (*s.log, *(w.command for w in s.gate)))
        return self._knows_all(s) and not noted and (not busy or self.mutant == "busy-lease")

    def _knows_all(self, s: State) -> bool:
        return self.mutant == "no-wait" or all(s.told[c] or c in s.void for c in CLIENTS)

    def _forgotten(self, s: State, c: int, arrival: int, i: int, keeps: bool) -> State:
        """An answer to a recall; one that nobody waits for is no matter."""
        for at, w in enumerate(s.gate):
            if w.arrival == arrival and (c, i) in w.asked:
                s = replace(s, gate=put(s.gate, at, replace(w, forgot=w.forgot | {(c, i)})))
                return s if keeps else replace(s, held=s.held - {(c, i)})
        return s

    def pass_gate(self, s: State) -> State:
        """Put into the log what nobody is in the way of; recall what others share."""
        if not self._knows_all(s):
            return s
        for w in s.gate:
            s = self._run(s, w)
        return s

    def _run(self, s: State, w: Waiting) -> State:
        """Run the operation on the state as it will be."""
        disk = s.disk
        for command in s.log:
            disk = disk.apply(command)
        touched = disk.touched(w.command)
        if self.mutant == "one-run" and w.command.busy:
            touched = w.command.busy
        sharing = {(c, i) for c, i in s.held if i in touched and not self._spared(w.command, c, i)}
        at = s.gate.index(w)
        if sharing <= w.forgot:
            s = replace(s, gate=s.gate[:at] + s.gate[at + 1 :])
            return replace(s, log=(*s.log, replace(w.command, busy=touched)))
        for c, i in sorted(sharing - w.asked):
            s = self._tell(s, c, s.told[c], ("recall", w.arrival, i))
        command = replace(w.command, busy=w.command.busy | touched)
        w = replace(w, command=command, asked=w.asked | sharing)
        return replace(s, gate=put(s.gate, at, w))

    def _spared(self, command: Command, c: int, i: int) -> bool:
        return c == command.client and (i == DIRECTORY or self.mutant == "sender-spared")

    def apply(self, s: State) -> State:
        command, rest = s.log[0], s.log[1:]
        s = replace(s, disk=s.disk.apply(command), log=rest)
        if command.kind == CHANGE:
            s = self._tell(s, command.client, command.link, ("changed", command.number))
        return s

    def take_for_silent(self, s: State, c: int) -> State:
        s = replace(
            s,
            void=s.void | {c},
            told=put(s.told, c, 0),
            held=frozenset(h for h in s.held if h[0] != c),
            log=(*s.log, Command(SILENT, c)),
        )
        return self.pass_gate(s)

    def _tell(self, s: State, c: int, link: int, message: Message) -> State:
        if link == s.links[c]:
            return replace(s, down=put(s.down, c, (*s.down[c], (link, *message))))
        if link == s.links[c] - 1:
            return replace(s, late_down=put(s.late_down, c, (*s.late_down[c], (link, *message))))
        return s


class Mount:
    """The clients."""

    def __init__(self, mutant: str | None, scenario: Scenario) -> None:
        self.mutant, self.scenario = mutant, scenario

    def steps(self, s: State, c: int) -> Iterator[Step]:
        me = s.clients[c]
        if me.link != s.links[c]:
            yield f"client {c} tells on a new connection what it holds", self._tell(s, c), me.right
            return
        yield from self._recalled(s, c)
        if me.question is None and s.asks < self.scenario.asks:
            for i in INODES:
                if me.rows[i] is None:
                    yield f"client {c} asks for {i}", self._ask(s, c, i), False
        elif me.question and self.mutant == "joined-question":
            question = replace(me.question, change=s.disk.rows[me.question.inode].change)
            after = set_client(s, c, replace(me, question=question))
            yield f"another program of client {c} asks the same", after, False
        if not me.operation and s.changes < self.scenario.changes:
            yield f"client {c} sends an operation", self._change(s, c), False
        if me.operation and self.mutant == "gives-up":
            yield f"client {c} gives up", set_client(s, c, replace(me, operation=0)), False
        if s.returns < self.scenario.returns:
            for i in me.leases:
                if not any(r[1] == i for r in me.recalls):
                    yield f"client {c} gives {i} back", self._return(s, c, i), False

    def _tell(self, s: State, c: int) -> State:
        """All that it waits for is asked for again."""
        me = s.clients[c]
        leases = me.leases
        if self.mutant == "half-forgotten":
            leases -= {i for _, i in me.recalls}
        me = replace(me, link=s.links[c], returning=frozenset(), recalls=())
        s = self._send(set_client(s, c, me), c, ("tell", leases))
        if me.question:
            s = self._send(s, c, ("ask", me.question.number, me.question.inode))
        return self._send(s, c, ("change", me.operation)) if me.operation else s

    def _recalled(self, s: State, c: int) -> Iterator[Step]:
        me = s.clients[c]
        for recall in me.recalls:
            arrival, i = recall
            if self.mutant == "kernel-lock" and me.operation and i == DIRECTORY:
                continue
            keeps = i == DIRECTORY and i in me.leases  # for the other names
            after = self._forget(s, c, i, keeps)
            rest = tuple(r for r in me.recalls if r != recall)
            after = set_client(after, c, replace(after.clients[c], recalls=rest))
            if self.mutant != "early-answer":
                after = self._send(after, c, ("forgot", arrival, i, keeps))
            yield f"client {c} forgets {i}", after, True

    def _forget(self, s: State, c: int, i: int, keeps: bool) -> State:
        me = s.clients[c]
        leases = me.leases if keeps else me.leases - {i}
        return set_client(s, c, replace(me, rows=put(me.rows, i, None), leases=leases))

    def _ask(self, s: State, c: int, i: int) -> State:
        question = Question(s.asks + 1, i, s.disk.rows[i].change)
        s = set_client(s, c, replace(s.clients[c], question=question))
        return self._send(replace(s, asks=s.asks + 1), c, ("ask", question.number, i))

    def _change(self, s: State, c: int) -> State:
        s = replace(self._forget(s, c, DIRECTORY, True), changes=s.changes + 1)
        s = set_client(s, c, replace(s.clients[c], operation=s.changes))
        return self._send(s, c, ("change", s.changes))

    def _return(self, s: State, c: int, i: int) -> State:
        s = replace(self._forget(s, c, i, False), returns=s.returns + 1)
        me = s.clients[c]
        s = set_client(s, c, replace(me, returning=me.returning | {i}))
        return self._send(s, c, ("return", i))

    def fall_silent(self, s: State, c: int) -> State:
        """The right to answer has run out. All is forgotten; when it comes back it tells so."""
        me = replace(s.clients[c], right=self.mutant == "from-the-reply")
        if self.mutant not in ("from-the-reply", "silence-keeps"):
            me = replace(me, leases=frozenset(), rows=(None,) * len(INODES))
        s = new_connection(set_client(s, c, me), c)
        return replace(s, unheard=s.unheard | {c}, silences=s.silences + 1)

    def hear(self, s: State, c: int, message: Message) -> State:
        link, kind, *rest = message
        me = s.clients[c]
        if kind == "rows":
            return set_client(s, c, self._take(me, link, *rest))
        if link != me.link and not (kind == "changed" and self.mutant == "late-operation"):
            return s
        if kind == "changed" and rest[0] == me.operation:
            me = replace(me, operation=0, answered=rest[0])
        elif kind == "returned":
            me = replace(me, returning=me.returning - {rest[0]})
        elif kind == "recall":
            me = replace(me, recalls=(*me.recalls, tuple(rest)))
            if self.mutant == "early-answer":
                s = self._send(s, c, ("forgot", *rest, False))
        elif kind == "welcome" and c not in s.void:  # else it is so late that the right is over
            s = replace(s, unheard=s.unheard - {c})
            rows = tuple(r if i in rest[0] else None for i, r in enumerate(me.rows))
            me = replace(me, right=True, leases=me.leases & rest[0], rows=rows)
        return set_client(s, c, me)

    def _take(self, me: Client, link: int, number: int, rows: tuple[Any, ...]) -> Client:
        """Answer the question that they were asked for; keep those that came with a lease."""
        if me.question and me.question.number == number:
            if rows[0][1].change < me.question.change:
                text = f"a program is told change {rows[0][1].change} of inode {rows[0][0]}"
                raise Broken(f"{text}; {me.question.change} had been seen when it asked")
            me = replace(me, question=None)
        for i, row, leased in rows:
            covered = self.mutant == "lease-covers" and i in me.leases
            if (leased or covered) and self._may_keep(me, link, i):
                me = replace(me, rows=put(me.rows, i, row), leases=me.leases | {i})
        return me

    def _may_keep(self, me: Client, link: int, i: int) -> bool:
        if not me.right and self.mutant != "silence-takes":
            return False
        if link != me.link and self.mutant != "late-grant":
            return False
        if i in me.returning and self.mutant != "crossed-return":
            return False
        return not (me.operation and i == DIRECTORY) or self.mutant == "sender-believes"

    def _send(self, s: State, c: int, message: Message) -> State:
        return replace(s, up=put(s.up, c, (*s.up[c], (s.clients[c].link, *message))))


class Model:
    def __init__(self, mutant: str | None, scenario: Scenario) -> None:
        self.mutant, self.scenario = mutant, scenario
        self.master, self.mount = Master(mutant), Mount(mutant, scenario)

    def steps(self, s: State) -> Iterator[Step]:
        """All that may happen next."""
        for c in CLIENTS:
            yield from self.mount.steps(s, c)
            yield from self._deliveries(s, c)
            if c in s.unheard and c not in s.void:
                after = self.master.take_for_silent(s, c)
                yield f"the leader takes client {c} for silent", after, True
        for command in s.left:
            after = replace(s, log=(*s.log, command), left=())
            yield "an operation passes the gate of the leadership before", after, False
        if s.log:
            yield f"applied: {s.log[0].kind} of {s.log[0].client}", self.master.apply(s), True
        yield from self._troubles(s)

    def _deliveries(self, s: State, c: int) -> Iterator[Step]:
        for name in ("up", "late_up", "down", "late_down"):
            queue = getattr(s, name)
            if not queue[c]:
                continue
            message, hearer = queue[c][0], self.master if name.endswith("up") else self.mount
            taken: dict[str, Any] = {name: put(queue, c, queue[c][1:])}
            after = hearer.hear(replace(s, **taken), c, message)
            who = "the leader" if hearer is self.master else "client"
            yield (who, "hears", name, c, message[1:]), after, not name.startswith("late")

    def _troubles(self, s: State) -> Iterator[Step]:
        if s.breaks < self.scenario.breaks:
            after = replace(new_connection(s, 0), breaks=s.breaks + 1)
            yield "client 0 makes a new connection", after, False
        if s.silences < self.scenario.silences and s.clients[0].right:
            yield "the right of client 0 runs out", self.mount.fall_silent(s, 0), False
        if s.deaths < self.scenario.deaths:
            for count in range(len(s.log) + 1):
                what = f"the leader dies, {count} of {len(s.log)} commands survive"
                yield what, self._another_leader(s, count), False

    def _another_leader(self, s: State, count: int) -> State:
        fresh, disk = State(), s.disk
        for command in s.log[:count]:
            disk = disk.apply(command)
        links = s.links if self.mutant == "not-told" else tuple(link + 1 for link in s.links)
        return replace(
            s,
            disk=disk,
            log=(),
            gate=(),
            held=frozenset(),
            told=(0,) * len(CLIENTS),
            void=disk.silent,
            left=tuple(w.command for w in s.gate) if self.mutant == "old-gate" else (),
            links=links,
            up=fresh.up,
            down=fresh.down,
            late_up=fresh.late_up,
            late_down=s.down,
            unheard=s.unheard | {c for c in CLIENTS if not s.clients[c].right},
            deaths=s.deaths + 1,
        )


def check(s: State) -> None:
    """Whoever answers from a row answers what the masters have applied last."""
    for c, client in enumerate(s.clients):
        if client.answered > s.disk.performed[c]:
            raise Broken(f"operation {client.answered} of client {c} was answered, and is lost")
        for i in INODES:
            row, truth = client.rows[i], s.disk.rows[i]
            if client.right and row is not None and row != truth:
                raise Broken(f"client {c} would answer {row} for inode {i}, the truth is {truth}")


def check_waiting(s: State) -> None:
    """Nothing more happens by itself: then nobody may be waiting."""
    for c, client in enumerate(s.clients):
        if (client.question or client.operation or client.returning) and client.right:
            raise Broken(f"client {c} waits for ever")


def explore(
    mutant: str | None, scenario: Scenario, limit: int
) -> tuple[int, list[str] | None, bool]:
    """States seen, the shortest story that breaks a property, and whether all was seen."""
    model, first = Model(mutant, scenario), State()
    came: dict[State, tuple[State, What] | None] = {first: None}
    waiting = deque([first])
    while waiting and len(came) <= limit:
        state = at = waiting.popleft()
        goes_on = False
        try:
            for what, after, must in model.steps(state):
                goes_on |= must
                if after not in came:
                    came[after] = (state, what)
                    at = after
                    check(after)
                    waiting.append(after)
                    at = state
            if not goes_on:
                check_waiting(state)
        except Broken as broken:
            return len(came), story_of(came, at, str(broken)), True
    return len(came), None, not waiting


def story_of(came: dict[State, tuple[State, What] | None], at: State, end: str) -> list[str]:
    story = [end]
    while (link := came[at]) is not None:
        at, what = link
        story.append(what if isinstance(what, str) else " ".join(map(str, what)))
    return story[::-1]


def run(mutant: str | None, scenarios: tuple[Scenario, ...], limit: int, tell: bool) -> bool:
    """Whether a story was found that breaks a property."""
    for scenario in scenarios:
        began = time.monotonic()
        states, story, whole = explore(mutant, scenario, limit)
        seen = f"{states} states{'' if whole else ' (not all)'}, {time.monotonic() - began:.0f} s"
        end = f"broken after {len(story) - 1} steps" if story else "holds"
        print(f"{mutant or 'protocol'}: {scenario.name}: {seen}: {end}", flush=True)
        if story:
            if tell:
                print("  " + "\n  ".join(story))
            return True
    return False


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    found_in = {mutant: name for name, mutants in MUTANTS.items() for mutant in mutants}
    parser.add_argument("--mutant", choices=found_in)
    parser.add_argument("--mutants", action="store_true")
    parser.add_argument("--scenario", default="", help="has this in its name")
    parser.add_argument("--limit", type=int, default=3_000_000, help="states a scenario")
    arguments = parser.parse_args()
    wrong = 0
    for mutant in found_in if arguments.mutants else (arguments.mutant,):
        if mutant:
            scenarios = tuple(x for x in SCENARIOS if x.name == found_in[mutant])
        else:
            scenarios = tuple(x for x in SCENARIOS if arguments.scenario in x.name)
        found = run(mutant, scenarios, arguments.limit, not arguments.mutants)
        wrong += found != (mutant is not None)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
