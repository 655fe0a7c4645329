"""How programs save `a.txt`: the names that its new and its old version have meanwhile."""

from typing import NamedTuple

DOCUMENT = "a.txt"


class Save(NamedTuple):
    new: str = ""
    old: str = ""

    def replay(self, way, folder: str, data: bytes) -> None:
        """`way` is one of `tests.across.ways`."""
        document, new, old = (f"{folder}/{name}" for name in (DOCUMENT, *self))
        if self.new:
            way.write(new, data)
        if self.old:
            way.move(document, old)
        if self.new:
            way.move(new, document)
        else:
            way.write(document, data)


SAVES = {
    "vim": Save(old="a.txt~"),
    "cp --backup": Save(old="a.txt.~1~"),
    "patch": Save(old="a.txt.orig"),
    "script": Save("a.txt.new", "a.txt.backup"),
    "download": Save("a.txt.part"),
    "Word": Save("~WRD0001.tmp", "~WRL0002.tmp"),
    "JetBrains": Save("a.txt___jb_tmp___", "a.txt___jb_old___"),
    "macOS": Save("a.txt.sb-0123abcd-Xy12Ab"),
    "GNOME": Save(".goutputstream-AB12CD"),
    "rsync": Save(".a.txt.Ab12Cd"),
    "sed": Save("sedAb12Cd"),
    "mkstemp": Save("tmpab12cd34"),
}
