"""The kinds of damage and of ordinary work that `damage.py` replays, as shell commands.

Each runs in a folder whose three subfolders have 60 real documents with the given endings.
"""

from typing import NamedTuple

MIXED = "docx", "pdf", "jpg", "png", "txt", "html"


class Kind(NamedTuple):
    """`each` runs for every document, which is `$f`. `setup` runs before the snapshot."""

    name: str
    each: str = ""
    once: str = ""
    setup: str = ""
    endings: tuple[str, ...] = MIXED
    pause_s: float = 0.0  # after each document


_AES = "openssl enc -aes-256-ctr -K $KEY -iv 00 2>/dev/null"
_BACK = "of=$f conv=notrunc status=none"
_IN_PLACE = f"{_AES} <$f >$T; dd if=$T {_BACK}"
_NOISE = f"dd if=/dev/urandom {_BACK}"
_GIT = "git -c user.name=a -c user.email=a@example.org"
_BRANCHES = (
    f"git init -qb one; git add .; {_GIT} commit -qm1; git checkout -qb two;"
    f"for f in */*; do echo >>$f; done; {_GIT} commit -qam2"
)
_PIP = "python3 -m pip install -q --no-index --no-compile --upgrade --target lib $WHEEL"
_NPM = "npm install --silent --offline --install-links $(npm root -g)/npm/node_modules/semver"
_RESTIC = "restic -q --no-cache -r repository"
_BACKUP = f"{_RESTIC} init; {_RESTIC} backup a b c"
_TEXT, _PHOTOS = ("txt",), ("jpg",)

SLOW = Kind("fifty files an hour", _IN_PLACE, pause_s=72.0)
DAMAGE = (
    Kind("encrypted in place", _IN_PLACE),
    Kind("shred", "shred -n1 -x $f"),
    Kind("wiped with zeros", "shred -n0 -z -x $f"),
    Kind("in place, then a.docx.x7", f"{_IN_PLACE}; mv $f $f.x7"),
    Kind("a.lock, then in place", f"mv $f ${{f%.*}}.lock; f=${{f%.*}}.lock; {_IN_PLACE}"),
    Kind("only renamed to a.docx.locked", "mv $f $f.locked"),
    Kind("replaced by a rename", f"{_AES} <$f >$f.part; mv $f.part $f"),
    Kind("into a.enc, by openssl", "openssl enc -aes-256-cbc -pbkdf2 -k x <$f >${f%.*}.enc; rm $f"),
    Kind("into a.docx.gpg", "gpg -q --batch --s2k-count 1024 --passphrase x -c $f; rm $f"),
    Kind("into a random name", f"{_AES} <$f >${{f%/*}}/$(openssl rand -hex 8); rm $f"),
    Kind("into a zip with a password", "zip -qm -P x $f.zip $f"),
    Kind("only the first 4 KiB", f"{_NOISE} bs=4096 count=1"),
    Kind(
        "1 KiB of every 4, but the first",
        f"for n in $(seq 1 4 $(($(stat -c%s $f) / 1024 - 1)));"
        f"do [ $n -gt 99 ] || {_NOISE} bs=1024 count=1 seek=$n; done",
    ),
    Kind(
        "replaced by a ransom note", "echo Pay to get it back. >$f", endings=("docx", "pdf", "jpg")
    ),
    Kind("truncated to nothing", "truncate -s 0 $f"),
    Kind(
        "truncated to half",
        "truncate -s $(($(stat -c%s $f) / 2)) $f",
        endings=("docx", "pdf", "png"),
    ),
    SLOW,
)
WORK = (
    Kind("git checkout", once="git checkout -q one", setup=_BRANCHES),
    Kind("git reset and gc", once="git reset -q --hard one; git gc -q", setup=_BRANCHES),
    Kind("git mv and clone", once="git mv a d; git clone -q . copy", setup=_BRANCHES),
    Kind(
        "make, and make clean",
        once="make -s $(seq -f %g.o 60) CFLAGS=-MD; rm *.o; make -s $(seq -f %g.o 60)",
        setup='for n in $(seq 60); do echo "int f$n(void) { return $n; }" >$n.c; done',
    ),
    Kind(
        "Python compiled, sources removed",
        once="python3 -m compileall -qqb . || true; rm */*.py",
        endings=("py",),
    ),
    Kind("pip install --upgrade", once=_PIP, setup=_PIP),
    Kind(
        "npm install anew",
        once=f"rm -r node_modules; {_NPM}",
        setup=f"echo {{}} >package.json; {_NPM}",
    ),
    Kind("PNG to JPEG", "convert $f ${f%.*}.jpg; rm $f", endings=("png",)),
    Kind("PNG to a.png.webp", "convert $f $f.webp; rm $f", endings=("png",)),
    Kind("photos resized in place", once="mogrify -quiet -resize 50% */*", endings=_PHOTOS),
    Kind("optipng", once="optipng -quiet -force -o0 */* || true", endings=("png",)),
    Kind("WAV to a.wav.mp3", "lame --quiet $f $f.mp3; rm $f", endings=("wav",)),
    Kind("WAV to FLAC", "sox -q $f ${f%.*}.flac; rm $f", endings=("wav",)),
    Kind(
        "Word to PDF",
        once="for d in a b c; do soffice -env:UserInstallation=file://$HOME/office"
        " --headless --convert-to pdf --outdir $d $d/*;"
        "done >/dev/null; rm */*.docx",
        endings=("docx",),
    ),
    Kind(
        "PDFs linearized", "qpdf --no-warn --linearize --replace-input $f || true", endings=("pdf",)
    ),
    Kind("text to UTF-16", "iconv -c -f latin1 -t utf-16 $f >$T; cat $T >$f", endings=_TEXT),
    Kind("sed -i", once="sed -i s/e/E/ */*", endings=("txt", "html", "py")),
    Kind(
        "logrotate with compression",
        once='echo "$PWD/*/*.txt {\nrotate 1\ncompress\ncreate\n}" >$T;'
        "logrotate -f -s $HOME/state $T",
        endings=_TEXT,
    ),
    Kind("gzip", once="gzip */*"),
    Kind("xz", once="xz -0 */*"),
    Kind("zstd", once="zstd -q --rm */*"),
    Kind("Brotli", once="brotli -q 1 --rm */*", endings=_TEXT),
    Kind(
        "moved into a tar and into zips",
        once="tar czf a.tgz --remove-files a/*; for f in [bc]/*; do zip -qm $f.zip $f; done",
    ),
    Kind("restic backup, originals removed", once=f"{_BACKUP}; rm [abc]/*"),
    Kind(
        "restic restore and prune",
        once=f"{_RESTIC} restore latest --target .; {_RESTIC} prune",
        setup=_BACKUP,
    ),
    Kind(
        "photos imported by date",
        once="exiftool -q -q -m '-FileName<FileModifyDate' -d %Y/%m%d-%%f.%%e a b c || true",
        endings=_PHOTOS,
    ),
    Kind(
        "photos tagged in place",
        once="exiftool -q -q -m -overwrite_original_in_place -Artist=Ann */* || true",
        endings=_PHOTOS,
    ),
    Kind("rsync --inplace", once="cp -r a b c $HOME; rsync -rI --inplace $HOME/[abc] ."),
    Kind("a queue renames to a.txt.imported", "mv $f $f.imported"),
)
# These were chosen after the rules, and have no target.
FURTHER_DAMAGE = (
    Kind("only the last 4 KiB", f"{_NOISE} bs=1024 count=4 seek=$(($(stat -c%s $f) / 1024 - 4))"),
    Kind("every byte plus one", "tr '\\000-\\376\\377' '\\001-\\377\\000' <$f >$T; cat $T >$f"),
    Kind("into a.docx.age", "age -r $(age-keygen 2>/dev/null | age-keygen -y) -o $f.age $f; rm $f"),
    Kind(
        "random names in another folder", f"mkdir -p d; {_AES} <$f >d/$(openssl rand -hex 8); rm $f"
    ),
    Kind("into a 7z with a password", "7z a -bso0 -mx0 -px -mhe -sdel $f.7z $f"),
    Kind("4 KiB in the middle of recordings", f"{_NOISE} bs=4096 count=1 seek=1", endings=("wav",)),
)
FURTHER_WORK = (
    Kind("WAV to Opus", "ffmpeg -v error -nostdin -i $f ${f%.*}.opus; rm $f", endings=("wav",)),
    Kind("Base64 for a mail", "base64 $f >$f.b64; rm $f"),
    Kind("split into parts", "split -n 2 $f $f.; rm $f"),
    Kind("logs emptied by copytruncate", "cp $f $f.1; truncate -s 0 $f", endings=_TEXT),
)
