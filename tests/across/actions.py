"""What people do. Each action changes the cluster and the model alike.

It returns the names of those whom the audit trail must name for it. A new feature adds its actions
to `deck`, a new way in adds a class to `ways`, and a new promise adds a check to `model`.
"""

import json
import os
import signal
import stat
from functools import partial
from itertools import count
from posixpath import basename, dirname
from urllib.parse import quote

import dfs
from dfs.cli.exits import Exit
from dfs.files.rewind.nodes import Remainder
from tests.across.model import Document, Grant
from tests.across.office import ENCRYPTED, OTHER_TEAM, SHARDS, TEAM
from tests.across.ways import COPYING_WAYS, S3, WAYS, Dav, Device, Editor, Mount, Pages
from tests.waiting import until

DOCUMENTS_MAX = 7
INCOMPLETE = 4  # the exit code of an erasure while anything is pending or kept
LOCK = '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope></lockinfo>'


class Actions:
    def __init__(self, model, chance):
        self._model, self._office, self._chance = model, model.office, chance
        self._numbers = count(1)
        self._pending_erasures = []

    def deck(self):
        """Return every action once for each way in that has it, in random order."""
        cards = []
        for way in WAYS:
            cards += [partial(self.save, way, how) for how in way.saves]
            if hasattr(way, "move"):
                cards += [partial(self.move, way), partial(self.move_and_save, way)]
                cards += [partial(self.move_and_reuse_name, way), partial(self.rename_folder, way)]
            if hasattr(way, "delete"):
                cards.append(partial(self.delete_and_reuse_name, way))
        cards += [partial(self.save_through_share, how) for how in Dav.saves]
        cards += [self.attach, self.attach, self.end_grant, self.end_share_with_lock]
        cards += [self.make_private, self.change_quota, self.edit_encrypted]
        cards += [self.delete_and_restore, self.restore_version, self.restore_from_snapshot]
        self._chance.shuffle(cards)
        cards.insert(len(cards) // 2, self.save_with_credentials)
        cards.insert(len(cards) * 3 // 4, self.save_in_accepted_share)
        cards.insert(len(cards) // 3, self.erase_and_reuse_name)
        cards.insert(len(cards) * 2 // 3, self.pass_through_encrypted_folder)
        cards += [partial(self.move_between_teams, way) for way in (Pages, Dav)]
        cards.insert(len(cards) * 4 // 5, self.rewind)
        return [*cards, self.rewind, self.hand_over]

    def short_deck(self):
        """Return a save by each way in, some moves, and the actions where most features meet."""
        cards = [partial(self.save, way, way.saves[-1]) for way in WAYS]
        cards += [partial(self.move, Mount), partial(self.move_and_save, Dav)]
        cards += [partial(self.rename_folder, Device), partial(self.delete_and_reuse_name, Pages)]
        cards += [self.end_share_with_lock, self.restore_from_snapshot]
        self._chance.shuffle(cards)
        cards += [self.save_with_credentials, self.erase_and_reuse_name]
        return [*cards, self.rewind, self.hand_over]

    def begin(self):
        """Each folder gets a document of the same name. One has a quota."""
        ann = self._office.ann
        for folder in self._model.folders:
            self._office.make_folder(folder)
            self._attach_all(self._create(Pages(self._office, ann), f"{folder}/notes.txt"), ann)
        self._office.dfs("quota", "set", self._model.folders[1], "--bytes", "1G")
        return [ann.name]

    def deck_of_copies_and_moves(self):
        """Return copies by every way in, moves between teams, hand-overs and moves of volumes.

        They come in random order, among a sample of all other actions.
        """
        cards = [partial(self.copy_file_and_tree, way) for way in COPYING_WAYS]
        cards += [partial(self.move_between_teams, way) for way in (Pages, Dav)]
        cards += [self.hand_over] * 2
        if self._office.volumes:
            cards += [self.move_home, self.move_team_volume, self.move_team_volume]
        rare = [self.save_with_credentials, self.erase_and_reuse_name]
        others = [one for one in self.deck() if one not in rare]
        cards += [*rare, *self._chance.sample(others, len(cards))]
        self._chance.shuffle(cards)
        return cards

    # -- drawing

    def _draw(self, way=Pages):
        """Return a document that this way reaches, and the way as one of its users has it."""
        reached = [one for one in self._model.present if self._reaches(way, one.path)]
        weights = [1 + len(one.grants) for one in reached]
        (document,) = self._chance.choices(reached, weights)
        return document, way(self._office, self._chance.choice(self._model.users_of(document)))

    def _reaches(self, way, path):
        return way.reaches_homes or path.startswith(TEAM)

    def _text(self):
        """Each has its own length. Some are too long for the masters, and get a chunk."""
        number = next(self._numbers)
        padding = number + self._chance.choice((20, 20, 20_000))
        return f"text {number} ".ljust(padding, "x").encode() + b"\n"

    def _new_path(self, document, way):
        in_team = [one for one in self._model.present if one.path.startswith(TEAM)]
        may_cross = way.takes_team_permissions and way.person is self._office.ann
        folders = [
            folder
            for folder in self._model.folders
            if folder.startswith(TEAM) == document.path.startswith(TEAM)
            or (may_cross and in_team != [document])
        ]
        return f"{self._chance.choice(folders)}/Büro {next(self._numbers)}.txt"

    # -- steps

    def _create(self, way, path):
        document = Document(path, [self._text()])
        way.write(path, document.contents[-1])
        self._model.documents.append(document)
        return document

    def _save(self, document, way, how="write"):
        document.contents.append(self._text())
        getattr(way, how)(document.path, document.contents[-1])

    def _move(self, document, way):
        """Returns whether the document has stayed in its shard."""
        old, new = document.path, self._new_path(document, way)
        print(f"    {way.person} moves {old} to {new}")
        way.move(old, new)
        document.path = new
        if new.startswith(TEAM) and not old.startswith(TEAM):
            document.private_to = None
        stays = self._office.shard_of(dirname(old)) == self._office.shard_of(dirname(new))
        if not stays and not way.carries_shares_to_other_shards:
            self._model.ended_links += [one.url for one in document.grants if one.url]
            document.grants, document.comments = [], []
            document.has_ended_shares = True
        return stays

    def _share(self, document, maker, **terms):
        route = f"/files/{self._model.id_of(document)}/share"
        (made,) = maker.rest("POST", route, **terms)["shares"]
        grant = Grant(maker, made["share_id"], made["permission"] == "edit", made["url"] or "")
        document.grants.append(grant)
        return grant

    def _end(self, document, grant):
        grant.maker.rest("DELETE", f"/shares/{grant.id}")
        document.grants.remove(grant)
        document.has_ended_shares |= not grant.url
        if grant.url:
            self._model.ended_links.append(grant.url)

    def _attach_all(self, document, person):
        self._share(document, person, users=["cy"])
        self._share(document, person, link={"max_downloads": 100_000})
        document.comments.append(f"comment {next(self._numbers)}")
        route = f"/files/{self._model.id_of(document)}/comments"
        person.rest("POST", route, text=document.comments[-1])

    def _kept_id(self, document, person, contents):
        versions = person.rest("GET", f"/files/{self._model.id_of(document)}/versions")["versions"]
        ids = [one["kept_id"] for one in versions if one["size"] == len(contents)]
        assert ids, f"versions of {document.path}"
        return ids[0]

    # -- actions through one way in

    def save(self, kind, how):
        document, way = self._draw(kind)
        with way.in_use():
            self._save(document, way, how)
        return [way.person.name]

    def move(self, kind):
        """The last version has to follow, but not into another shard."""
        document, way = self._draw(kind)
        self._save(document, Pages(self._office, way.person))
        with way.in_use():
            stays = self._move(document, way)
        if stays:
            self._kept_id(document, way.person, document.contents[-2])
        return [way.person.name]

    def move_and_save(self, kind):
        document, way = self._draw(kind)
        # A device cannot know a file that has neither its name nor its inode any more.
        how = "write" if kind is Device else self._chance.choice(way.saves)
        steps = [partial(self._move, document, way), partial(self._save, document, way, how)]
        with way.in_use():
            for step in self._chance.sample(steps, 2):
                step()
        return [way.person.name]

    def move_and_reuse_name(self, kind):
        document, way = self._draw(kind)
        path = document.path
        with way.in_use():
            self._move(document, way)
            self._create(way, path)
        return [way.person.name]

    def delete_and_reuse_name(self, kind):
        document, way = self._draw(kind)
        path, document.path = document.path, ""
        with way.in_use():
            way.delete(path)
        with way.in_use():
            self._create(way, path)
        return [way.person.name]

    def copy_file_and_tree(self, kind):
        """The copies are the whole team's, and have none of the original's shares and comments."""
        office, model = self._office, self._model
        shared = [one for one in model.present if len(model.users_of(one)) > 1]
        original = self._chance.choice(shared)
        maker, colleague = self._chance.sample(office.members, 2)
        first, second = (f"{TEAM}/copies {next(self._numbers)}" for _ in range(2))
        office.make_folder(first)
        with kind(office, maker).in_use() as way:
            way.copy(original.path, f"{first}/copy.txt")
            way.copy(first, second)
        for folder in (first, second):
            copy = Document(f"{folder}/copy.txt", original.contents[-1:])
            assert office.on_mount(copy.path).read_bytes() == original.contents[-1]
            model.folders.append(folder)
            model.documents.append(copy)
            self._save(copy, Pages(office, colleague))
        return [maker.name, colleague.name]

    def rename_folder(self, kind):
        way = kind(self._office, self._chance.choice(self._office.members))
        folders = self._model.folders
        old = self._chance.choice([one for one in folders if one.startswith(TEAM)])
        self._rename_folder(old, way)
        return [way.person.name]

    def _rename_folder(self, old, way):
        folders = self._model.folders
        new = f"{TEAM}/folder {next(self._numbers)}"
        with way.in_use():
            way.move(old, new)
        folders[folders.index(old)] = new
        for document in self._model.present:
            if dirname(document.path) == old:
                document.path = f"{new}/{basename(document.path)}"

    # -- rights

    def attach(self):
        document = min(self._model.present, key=lambda one: len(one.grants))
        person = self._chance.choice(self._model.users_of(document))
        self._attach_all(document, person)
        return [person.name]

    def end_grant(self):
        document, way = self._draw()
        self._share(document, way.person, link=True)
        grant = self._chance.choice(document.grants)
        self._end(document, grant)
        return [way.person.name, grant.maker.name]

    def save_through_share(self, how):
        document, way = self._draw()
        grant = self._share(document, way.person, users=["cy"], permission="edit")
        address = self._model.address_of(document)
        document.contents.append(self._text())
        getattr(Dav(self._office, self._office.cy), how)(address, document.contents[-1])
        self._end(document, grant)
        return [way.person.name, "cy"]

    def save_in_accepted_share(self):
        """Cy syncs a document's folder, which is renamed. He goes on writing after its end."""
        (document, way), model = self._draw(Device), self._model
        maker, laptop, folder = way.person, self._office.cy.home_laptop, dirname(document.path)
        route = f"/files/{way.id_of(folder)}/share"
        (share,) = maker.rest("POST", route, users=["cy"], permission="edit")["shares"]
        laptop.ok("accept", share["share_id"], "--as", "theirs")
        laptop.sync()
        wanted = {
            f"Shared with me/theirs/{basename(one.path)}".encode(): one.contents[-1]
            for one in model.present
            if dirname(one.path) == folder and maker in model.users_of(one)
        }
        assert laptop.files() == wanted, "files of an accepted share"
        inner = f"Shared with me/theirs/{basename(document.path)}"
        document.contents.append(self._text())
        (laptop.folder / inner).write_bytes(document.contents[-1])
        self._rename_folder(folder, Mount(self._office, maker))
        laptop.sync()
        assert self._office.on_mount(document.path).read_bytes() == document.contents[-1]
        maker.rest("DELETE", f"/shares/{share['share_id']}")
        self._save(document, Pages(self._office, maker))
        (laptop.folder / inner).write_bytes(b"too late")
        assert laptop.sync()["theirs"]["state"] == "stopped"
        assert laptop.files() == wanted | {inner.encode(): b"too late"}, "files of an ended share"
        assert not os.listdir(self._office.on_mount("/home/cy")), "a share's files in Cy's home"
        return [maker.name, "cy"]

    def end_share_with_lock(self):
        """Cy's lock ends with his right, and does not return with the next one."""
        document, way = self._draw()
        grant = self._share(document, way.person, users=["cy"], permission="edit")
        self._office.cy.dav("LOCK", self._model.address_of(document), LOCK)
        self._end(document, grant)
        self._save(document, way)
        grant = self._share(document, way.person, users=["cy"], permission="edit")
        way.write(document.path, document.contents[-1])
        self._end(document, grant)
        return [way.person.name]

    def make_private(self):
        document, way = self._draw(Mount)
        os.chown(self._office.on_mount(document.path), way.person.uid, -1)
        way.person.shell('chmod 600 "$1"', document.path)
        document.private_to = way.person
        return ["root", way.person.name]

    # -- teams

    def _of_whole_team(self):
        """Return a document that all members may change, with shares and a comment."""
        ann, present = self._office.ann, self._model.present
        shared = [one for one in present if one.path.startswith(TEAM) and not one.private_to]
        path = f"{self._model.folders[0]}/for all {next(self._numbers)}.txt"
        document = self._chance.choice(shared or [self._create(Pages(self._office, ann), path)])
        self._attach_all(document, ann)
        return document

    def move_between_teams(self, kind):
        """Ann takes a document to her team with a lawyer, who edits it. Then it comes back."""
        office, document, lawyer = self._office, self._of_whole_team(), self._office.lawyer
        way, path = kind(office, office.ann), f"{OTHER_TEAM}/{basename(document.path)}"
        way.move(document.path, path)
        assert office.bob.try_rest("GET", f"/files/{way.id_of(path)}").status == 404
        document.contents.append(self._text())
        Pages(office, lawyer).write(path, document.contents[-1])
        way.move(path, document.path)
        return ["ann"]

    def hand_over(self):
        """The lawyer takes a document home, deletes its folder, and leaves. Her heir returns it."""
        office, document, leaver = self._office, self._of_whole_team(), self._office.lawyer
        heir, name = self._chance.choice(office.members), basename(document.path)
        Pages(office, office.ann).move(document.path, f"{OTHER_TEAM}/{name}")
        hers, home = Pages(office, leaver), f"/home/{leaver.name}"
        made = leaver.rest("POST", f"/files/{hers.id_of(home)}/children", file_name="work")
        hers.move(f"{OTHER_TEAM}/{name}", f"{home}/work/{name}")
        deleted = leaver.rest("DELETE", f"/files/{made['file_id']}")
        office.dfs("user", "hand-over", leaver.name, "--to", heir.name)
        del office.lawyer
        heir.rest("POST", f"/kept/{deleted['kept_id']}/restore")
        Pages(office, heir).move(f"/home/Files of {leaver.name}/work/{name}", document.path)
        Pages(office, heir).write(document.path, document.contents[-1])
        return ["ann", heir.name]

    # -- shards

    def move_home(self):
        return self._move_volume("/home/ann")

    def move_team_volume(self):
        """The team's folder moves if it is a volume, and otherwise a folder in it."""
        office = self._office
        if TEAM not in office.volumes:
            folder = dirname(self._draw(Device)[0].path)
            office.dfs("volume", "create", folder)
            return self._move_volume(folder)
        devices = [Device(office, person) for person in office.members]
        for device in devices:
            device.sync()
        actors = self._move_volume(TEAM)
        for device in devices:
            device.sync()
            device.person.laptop.ok("confirm", device.person.laptop.folder)
            device.sync()
        return actors

    def _move_volume(self, path):
        """Nothing changes in the model. The operator first ends what a move does not go with."""
        office, source = self._office, self._office.shard_of(path)
        while self._pending_erasures:
            id = self._pending_erasures.pop()
            print(office.dfs("erasure", id, "--now", "--wait", or_code=INCOMPLETE))
        office.until_editors_are_closed(source)
        target = self._chance.choice([shard for shard in range(SHARDS) if shard != source])
        print(f"    {path} moves from shard {source} to shard {target}")
        office.dfs("volume", "move", path, "--shard", target, "--keys", office.scratch, "-y")
        assert office.shard_of(path) == target
        self._model.has_moved_volume = True
        return []

    # -- quotas, classes and history

    def change_quota(self):
        folder = self._chance.choice(self._model.folders)
        self._office.dfs("quota", "set", folder, "--files", self._chance.randint(10_000, 20_000))
        return []

    def save_with_credentials(self):
        """A document's folder becomes a volume. Its user writes to it with a credential."""
        document, way = self._draw()
        office, uid = self._office, way.person.uid
        folder, _, name = document.path.rpartition("/")
        config = office.scratch / "tenant.toml"
        office.dfs("volume", "create", folder)
        rights = "--volume", folder, "--user", f"{uid}:{uid},{office.team_gid}"
        office.dfs("credential", "create", "tenant", *rights, "--client-config", config)
        document.contents.append(self._text())
        with dfs.connect(config) as volume, volume.open(f"/{name}", "wb") as file:
            file.write(document.contents[-1])
        return [way.person.name]

    def edit_encrypted(self):
        document, way = self._draw(Editor)
        self._office.dfs("class", "set", ENCRYPTED, document.path)
        self._save(document, way, "overtype")
        self._model.secrets.append(document.contents[-1])
        return ["root", way.person.name]

    def delete_and_restore(self):
        document, way = self._draw()
        deleted = way.person.rest("DELETE", f"/files/{self._model.id_of(document)}")
        path, document.path = document.path, ""
        self._model.check([way.person.name])
        way.person.rest("POST", f"/kept/{deleted['kept_id']}/restore")
        document.path = path
        return [way.person.name]

    def restore_version(self):
        document, way = self._draw()
        earlier = document.contents[-1]
        self._save(document, way)
        way.person.rest("POST", f"/kept/{self._kept_id(document, way.person, earlier)}/restore")
        document.contents.append(earlier)
        return [way.person.name]

    def restore_from_snapshot(self):
        document, way = self._draw()
        earlier, snapshot = document.contents[-1], f"before-{next(self._numbers)}"
        self._office.dfs("snapshot", "create", snapshot)
        self._save(document, way)
        if self._chance.random() < 0.5:
            way.delete(document.path)
        self._office.dfs("versions", document.path, "--restore", f"@{snapshot}")
        document.contents.append(earlier)
        return ["root", way.person.name]

    def rewind(self):
        """A member undoes what any way has done to the team's documents. An ended link stays so."""
        office, chance, snapshot = self._office, self._chance, f"good-{next(self._numbers)}"
        shared = [one for one in self._model.present if len(self._model.users_of(one)) > 1]
        ending = [(one, self._share(one, office.ann, link=True)) for one in shared[:1]]
        office.dfs("snapshot", "create", snapshot)
        for document, link in ending:
            self._end(document, link)
        for document in shared:
            kind, good = chance.choice((Mount, Pages, Dav, S3, Device)), document.contents[-1]
            with kind(office, office.ann).in_use() as way:
                self._save(document, way, chance.choice(way.saves))
            with way.in_use():
                if hasattr(way, "delete") and chance.random() < 0.3:
                    way.delete(document.path)
                elif hasattr(way, "move"):
                    way.move(document.path, f"{document.path}.locked")
            document.contents.append(good)
        Pages(office, office.ann).write(f"{self._model.folders[0]}/ransom.txt", self._text())
        command = "rewind", TEAM, "--to", snapshot, "--yes", *chance.choice(((), ("--by", "ann")))
        if chance.random() < 0.5:
            self._rewind_while_open(command)
        else:
            self._kill_rewind(command)
        done = json.loads(office.bob.dfs(*command, "--json", or_code=Exit.PARTIAL))
        assert {one["reason"] for one in done["skips"]} <= {Remainder.OWNER}, done["skips"]
        return [one.name for one in office.members]

    def _rewind_while_open(self, command):
        """The team's folder was opened to everybody after the damage. Cy reads nothing new."""
        office, top = self._office, self._office.on_mount(TEAM)
        mode = top.stat().st_mode
        top.chmod(mode | stat.S_IROTH | stat.S_IXOTH)
        before = office.readable_by(office.cy, TEAM)
        self._kill_rewind(command)
        assert office.readable_by(office.cy, TEAM) <= before
        office.bob.dfs(*command, or_code=Exit.PARTIAL)
        assert office.readable_by(office.cy, TEAM) <= before
        top.chmod(mode)

    def _kill_rewind(self, command):
        """Bob's first attempt has the cluster's key, and is killed before one of its changes."""
        office, bob = self._office, self._office.bob
        steps = self._chance.randrange(25)
        words = steps, bob.uid, office.team_gid, *command
        codes = Exit.PARTIAL, -signal.SIGKILL
        printed = office.dfs(*words, module="tests.across.killed_command", or_code=codes)
        # Its temporary files are removed only once its session has ended.
        for session in json.loads(office.dfs("session", "list", "--json", "--shard", 0)):
            if session["client"].endswith(f"pid {printed.split()[0]}"):
                office.dfs("session", "drop", session["session"], "--yes")

    # -- privacy

    def erase_and_reuse_name(self):
        """Snapshots lose only that document, and its successor inherits nothing."""
        kind = self._chance.choice(WAYS)
        (document, way), office = self._draw(kind), self._office
        path, snapshot = document.path, f"erasure-{next(self._numbers)}"
        self._attach_all(document, way.person)
        office.dfs("snapshot", "create", snapshot)
        with way.in_use():
            self._save(document, way, self._chance.choice(way.saves))
        others = {one.path: one.contents[-1] for one in self._model.present if one is not document}
        office.dfs("erase", path, "--id", snapshot, "--yes", code=INCOMPLETE)
        past = f"/.snapshots/{snapshot}"
        until(lambda: not office.on_mount(past + path).exists(), 60)
        assert {at: office.on_mount(past + at).read_bytes() for at in others} == others
        self._model.erase(document)
        self._pending_erasures.append(snapshot)
        self._create(Pages(office, way.person), path)
        return [way.person.name]

    def pass_through_encrypted_folder(self):
        """Ann encrypts a text in a folder. It is renamed, deleted, restored and rewound."""
        ann, scratch, old = self._office.ann, self._office.scratch, "/home/ann/safe"
        new, kinds = f"{old} {next(self._numbers)}", [one for one in WAYS if one.reaches_homes]
        way = self._chance.choice([one for one in kinds if hasattr(one, "move")])(self._office, ann)
        (plain := scratch / "plain.txt").write_bytes(text := self._text())
        ann.dfs("crypt", "create", "safe", old, "--output", scratch / "safe.pass")
        ann.dfs("put", plain, "crypt://safe/")
        way.move(old, new)
        deleted = ann.rest("DELETE", f"/files/{way.id_of(new)}")
        ann.rest("POST", f"/kept/{deleted['kept_id']}/restore")
        assert ann.try_rest("PUT", f"/content{quote(new)}/plain.txt", text).status == 409
        for stored in self._office.on_mount(new).iterdir():
            assert stored.name != plain.name
            assert text[:20] not in stored.read_bytes()
        ann.dfs("crypt", "unlock", "safe", new, "--passphrase-file", scratch / "safe.pass")
        self._office.dfs("snapshot", "create", snapshot := f"safe-{next(self._numbers)}")
        plain.write_bytes(self._text())
        ann.dfs("put", plain, "crypt://safe/")
        ann.dfs("mv", "crypt://safe/plain.txt", "crypt://safe/plain.txt.locked")
        ann.dfs("rewind", "crypt://safe", "--to", snapshot, "--yes")
        assert ann.dfs("cat", "crypt://safe/plain.txt").encode() == text
        return []

    def tidy(self):
        """Delete the least interesting documents, since each check reads all."""
        actors = []
        in_team = [one for one in self._model.present if one.path.startswith(TEAM)]
        for document in sorted(in_team, key=lambda one: -len(one.grants))[DOCUMENTS_MAX:]:
            person = self._model.users_of(document)[0]
            Pages(self._office, person).delete(document.path)
            document.path = ""
            actors.append(person.name)
        return actors
