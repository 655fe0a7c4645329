"""The scenes: which programs run on which mounts. Each passes on a local directory.

A scene is a function of its places, one for each mount and at least two.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from tests.coherence import database, ends, names, programs, tables
from tests.coherence.access import PAGE
from tests.coherence.ends import MIB, Log
from tests.coherence.history import Act, Call
from tests.coherence.names import Stage
from tests.coherence.programs import Follower, Job, Limits, Place, shared_numbers
from tests.coherence.tables import Table

Places = Sequence[Place]


@dataclass
class Scene:
    before: list[Job]  # make its files
    during: list[Job] = field(default_factory=list)
    # These look at the result. They get places anew, since a mount may have been replaced.
    after: Callable[[Places], list[Job]] = lambda places: []


def play(
    scene: Scene,
    limits: Limits,
    places_after: Callable[[], Places],
    *,
    meanwhile: Callable[[], None] = lambda: None,
    on_stuck: Callable[[dict[str, int]], None] = lambda pids: None,
) -> list[Call]:
    """Run the scene's three parts, as far as that makes sense."""
    calls = programs.run(scene.before, limits, on_stuck=on_stuck)
    if any(call.act in (Act.ERROR, Act.STUCK) for call in calls):
        return calls
    calls += programs.run(scene.during, limits, meanwhile=meanwhile, on_stuck=on_stuck)
    if any(call.act is Act.STUCK for call in calls):
        return calls
    last = programs.run(scene.after(places_after()), limits, on_stuck=on_stuck)
    # No fault excuses these: every mount works again. So they get numbers that no fault names.
    return calls + [replace(call, mount=-1 - call.mount) for call in last]


def on_table(places: Places, table: Table, writers: Sequence[str], readers: Sequence[str]) -> Scene:
    """Each mount has these writers, each with records of its own, and these readers."""
    writing = [(place, how) for place in places for how in writers]
    jobs = [
        Job(tables.writes, place, table=table, how=how, records=table.share(number, len(writing)))
        for number, (place, how) in enumerate(writing)
    ]
    jobs += [Follower(tables.reads, p, table=table, how=how) for p in places for how in readers]

    def after(places: Places) -> list[Job]:
        reading = [Job(tables.reads_all, place, table=table) for place in places]
        return [*reading, Job(tables.counts_all, places[-1], table=table)]

    return Scene([Job(tables.lays_out, places[0], table=table)], jobs, after)


def on_log(places: Places, appenders: Sequence[dict], readers: Sequence[str] = ()) -> Scene:
    """Each mount has these appenders, given by arguments of `ends.appends`, and these readers."""
    appending = [(place, arguments) for place in places for arguments in appenders]
    log = Log(len(appending))
    jobs = [
        Job(ends.appends, place, log=log, number=number, **arguments)
        for number, (place, arguments) in enumerate(appending)
    ]
    jobs += [Follower(ends.follows, p, log=log, how=how) for p in places for how in readers]
    return Scene(
        [Job(ends.creates, places[0])], jobs, lambda places: [Job(ends.finds_runs, places[-1])]
    )


EVERY_READER = ("pread", "pread", "pread-rw", "mmap", "sendfile", "reopen")


def records(places: Places) -> Scene:
    """Records that fill pages, share them or cross them are written and read in every way."""
    table = Table([PAGE, 2 * PAGE] * 4 + [1000, 200, 9000, 1000, 520] * 7)
    return on_table(places, table, ["pwrite-rw", "pwrite"], EVERY_READER)


def small(places: Places) -> Scene:
    """The same in a file that is stored at the masters."""
    return on_table(places, Table([200] * 48), ["pwrite-rw", "pwrite"], EVERY_READER)


def watchers(places: Places) -> Scene:
    """One mount writes. The others use only mappings or sendfile, which ask for no attributes."""
    table = Table([PAGE] * 32)
    scene = on_table(places[:1], table, ["pwrite"], [])
    for number, place in enumerate(places[1:]):
        readers = ("sendfile", "sendfile-rw") if number % 2 else ("mmap", "mmap-rw")
        scene.during += [Follower(tables.reads, place, table=table, how=how) for how in readers]
    return scene


def unlinked(places: Places) -> Scene:
    """The same in a file that loses its name."""
    scene = watchers(places)
    return Scene(scene.before, [*scene.during, Job(tables.unlinks, places[0])])


def stores(places: Places, table: Table | None = None) -> Scene:
    """Some pages are changed through mappings, and their neighbours by pwrite."""
    table = table or Table([PAGE] * 32)
    return on_table(places, table, ["store", "pwrite-rw"], ["pread", "pread-rw", "mmap"])


def truncates(places: Places) -> Scene:
    """The same, while every mount moves the file's end, behind the records."""
    table = Table([PAGE] * 32)
    scene = stores(places, table)
    scene.during += [Job(tables.moves_the_end, place, table=table) for place in places]
    return scene


def direct(places: Places) -> Scene:
    """Descriptors with O_DIRECT work beside cached ones."""
    table = Table([PAGE, PAGE, 3 * PAGE] * 16)
    return on_table(places, table, ["direct", "pwrite-rw"], ["direct", "pread", "mmap"])


def flood(places: Places) -> Scene:
    """The file changes its owner while hundreds of reads ahead are unanswered."""
    table = Table([PAGE] * 1024)
    scene = on_table(places, table, [], ["mmap"])
    for number, place in enumerate(places):
        writing = {"how": "pwrite-rw", "records": table.share(number, len(places)), "pause_s": 0.02}
        scene.during.append(Job(tables.writes, place, table=table, weight=4, **writing))
        scene.during.append(Follower(tables.advises, place, table=table))
    return scene


def settled(places: Places) -> Scene:
    """Large records are written so rarely that lanes and disk caches serve reads in between."""
    table = Table([128 << 10] * 48)
    scene = on_table(places, table, [], [])
    for number, place in enumerate(places):
        writing = {"how": ("pwrite", "pwrite-rw")[number % 2], "pause_s": 0.15 * len(places)}
        writing["records"] = table.share(number, len(places))
        scene.during.append(Job(tables.writes, place, table=table, weight=5, **writing))
        scene.during += [
            Follower(tables.reads, place, table=table, how=how, pause_s=0.01, latest_share=0.3)
            for how in ("pread", "mmap", "direct")
        ]
    return scene


def locks(places: Places) -> Scene:
    """Counters are raised under fcntl locks, while the rest of the file is written without."""
    table = Table([PAGE] * 3 + [1000] * 64, counters=3)
    scene = on_table(places, table, ["pwrite-rw"], [])
    for place in places:
        for how in ("pwrite-rw", "pwrite-rw", "store"):
            scene.during.append(Job(tables.counts, place, table=table, how=how))
        scene.during.append(Follower(tables.displays, place, table=table))
    return scene


def mappings(places: Places) -> Scene:
    """Counters are raised in mappings under locks, without msync. Records share their page."""
    table = Table([8] * 3 + [200] * 32, counters=3)
    scene = on_table(places, table, ["pwrite"], [])
    for place in places:
        for how in ("store-unsynced", "store-unsynced", "pwrite-rw"):
            scene.during.append(Job(tables.counts, place, table=table, how=how))
    return scene


def appends(places: Places) -> Scene:
    """Records that the kernel divides are appended, while others follow the file's end."""
    appenders = [
        {"how": "write", "sizes": range(MIB, 3 * MIB), "pause_s": 0.1 * len(places), "weight": 10},
        {"how": "writev", "sizes": range(700, 6000), "pause_s": 0.01},
        {"how": "fcntl", "sizes": range(700, 6000), "pause_s": 0.01},
    ]
    scene = on_log(places, appenders, ["pread", "sendfile"])
    scene.during += [Follower(ends.measures, place) for place in places]
    return scene


def shrinks(places: Places) -> Scene:
    """Two files shrink and grow. No mount may show zeros or old bytes beyond their ends."""
    scene = Scene([])
    for key, (owner, how) in enumerate([(places[0], "pwrite"), (places[-1], "pwrite-rw")]):
        scene.before.append(Job(ends.fills, owner, key=key))
        scene.during.append(Job(ends.resizes, owner, key=key, how=how))
        for place in places:
            scene.during.append(Follower(ends.maps_to_the_end, place, key=key))
            scene.during.append(Follower(ends.reads_to_the_end, place, key=key, how="sendfile"))
    # Only one file gets these, since a pread has the kernel ask for the size.
    scene.during += [Follower(ends.reads_to_the_end, p, key=1, how="pread") for p in places]
    return scene


def sqlite(places: Places) -> Scene:
    """Four programs on each mount commit to one database, but no more than sixteen in all.

    A commit polls for a byte that each waiting program locks for a moment. With dozens of them on a
    busy machine, that byte is never free.
    """
    commits, programs = shared_numbers(1), ([*places] * 4)[:16]
    return Scene(
        [Job(database.creates, places[0])],
        [Job(database.transacts, place, commits=commits) for place in programs],
        lambda places: [Job(database.checks, places[-1])],
    )


def plain(places: Places) -> Scene:
    """Every mount writes through O_WRONLY. Old mounts read only when that is over."""
    table = Table([PAGE, 1000, 200, 9000] * 16)
    scene = on_table(places, table, ["pwrite"], [])
    readers = [place for place in places if not place.is_old]
    scene.during += [Follower(tables.reads, place, table=table, how="pread") for place in readers]
    return scene


def lines(places: Places) -> Scene:
    """Every mount appends short records through O_WRONLY. All but old mounts follow the size."""
    scene = on_log(places, [{"how": "write", "sizes": range(20, 3000), "pause_s": 0.005}])
    scene.during += [Follower(ends.measures, place) for place in places if not place.is_old]
    return scene


def on_names(
    places: Places, stage: Stage, jobs: list[Job], *, files: int = 0, naps: bool = True
) -> Scene:
    """Beside these jobs, each mount has a watcher. The directory `a` begins with so many files."""
    return Scene(
        [Job(names.lays_out, places[0], stage=stage, files=files)],
        [*jobs, *(Follower(names.watches, place, stage=stage, naps=naps) for place in places)],
        lambda places: [Job(names.surveys, place, stage=stage) for place in places],
    )


def races(places: Places) -> Scene:
    """All mounts try to make one name, by O_EXCL, mkdir or link, and then to remove it."""
    stage = Stage(len(places))
    return on_names(places, stage, [Job(names.races, place, stage=stage) for place in places])


def creates(places: Places, files: int = 256 - 16) -> Scene:
    """All mounts add names to one directory, singly and in bursts. It grows past 256 names."""
    stage = Stage(len(places))
    jobs = [Job(names.creates, place, stage=stage, number=n) for n, place in enumerate(places)]
    return on_names(places, stage, jobs, files=files)


def crowd(places: Places) -> Scene:
    """The same in a directory that grows past 4,096 names."""
    return creates(places, 4096 - 64)


def renames(places: Places) -> Scene:
    """Files replace each other, and are moved and linked within and between two directories."""
    stage = Stage(len(places))
    jobs = [Job(names.replaces, place, stage=stage) for place in places]
    jobs += [Job(names.moves, place, stage=stage, number=n) for n, place in enumerate(places)]
    return on_names(places, stage, jobs)


def folders(places: Places) -> Scene:
    """Directories come and go while other mounts make files in them."""
    stage = Stage(len(places))
    return on_names(places, stage, [Job(names.nests, place, stage=stage) for place in places])


def trees(places: Places) -> Scene:
    """Each mount changes the files of others in order, while all look at them in order."""
    stage, jobs = Stage(len(places)), []
    for number, place in enumerate(places):
        # Only root may change the modes of another user's files.
        makers = [n for n, p in enumerate(places) if n != number and place.user in (None, p.user)]
        jobs.append(Job(names.tends, place, stage=stage, number=number, makers=makers))
        jobs.append(Follower(names.scans, place, stage=stage))
    return on_names(places, stage, jobs)


def calm(places: Places) -> Scene:
    """Directories change so rarely that the kernels cache their names, absent ones too."""
    stage = Stage(len(places))
    jobs = [Job(names.surprises, place, stage=stage) for place in places]
    return on_names(places, stage, jobs, naps=False)


def _by_name(*scenes: Callable[[Places], Scene]) -> dict[str, Callable[[Places], Scene]]:
    return {scene.__name__: scene for scene in scenes}


_ON_TABLES = (records, small, watchers, unlinked, stores, truncates, direct, flood, settled, locks)
ON_NAMES = _by_name(races, creates, crowd, renames, folders, trees, calm)
SCENES = _by_name(*_ON_TABLES, mappings, appends, shrinks, sqlite) | ON_NAMES
# Earlier commits have known faults with the pages of shared files.
FOR_OLD_MOUNTS = ON_NAMES | _by_name(plain, lines)
ALL_SCENES = SCENES | FOR_OLD_MOUNTS
