"""Assembles the root directory of the container image, for the Dockerfile and for archive.py.

    python3 packaging/image/root.py PROGRAM NOTICES DIRECTORY

The image has the program, its shared libraries from this machine, the public CA certificates and a user account, but no shell."""

import os
import re
import shutil
import ssl
import subprocess
import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
USER_ID = 10001
DATA_DIR = "var/lib/floe"
DOCUMENTS = ["LICENSE", "CHANGELOG.md", "crates/demo/data/ATTRIBUTION.md"]
PUBLIC_CAS = Path("/usr/share/ca-certificates/mozilla")
# Older versions of glibc load these libraries at run time to resolve host names.
RESOLVERS = ["libnss_files.so.2", "libnss_dns.so.2"]
SYSTEM_FILES = {
    "etc/passwd": f"floe:x:{USER_ID}:{USER_ID}::/{DATA_DIR}:/usr/bin/floe\n",
    "etc/group": f"floe:x:{USER_ID}:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
    "etc/hosts": "127.0.0.1 localhost\n::1 localhost\n",
}


def write(file: Path, content: bytes, mode: int = 0o644) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)
    file.chmod(mode)


def adopt(file: Path, root: Path) -> None:
    """Copies a file of this machine to the same path in the image."""
    write(root / file.relative_to("/"), file.read_bytes())


def package_of(file: Path) -> str:
    """The Debian package that contains a file, or an empty string."""
    if not shutil.which("dpkg-query"):
        return ""

    # dpkg may know a file by its path from before /lib was merged into /usr.
    path = str(file.resolve())
    for known_as in (path, path.removeprefix("/usr")):
        found = subprocess.run(["dpkg-query", "--search", known_as], capture_output=True, text=True)
        if found.returncode == 0:
            return found.stdout.splitlines()[-1].partition(": ")[0]

    return ""


def add_notice(file: Path, root: Path) -> None:
    """Adds the licence of a file of this machine, and records which source it was built from."""
    package = package_of(file)
    notice = Path("/usr/share/doc", package.partition(":")[0], "copyright")
    if not notice.exists():
        print(f"warning: found no licence notice for {file}; add it before you distribute the image", file=sys.stderr)
        return

    adopt(notice, root)
    # The notices refer to the texts of the GPL, the LGPL and the MPL.
    for licence in Path("/usr/share/common-licenses").glob("*PL*"):
        adopt(licence, root)

    source = subprocess.check_output(["dpkg-query", "--show", "--showformat=${source:Package} ${source:Version}", package])
    system = subprocess.check_output(["sh", "-c", '. /etc/os-release && echo "$PRETTY_NAME"'])
    write(root / notice.with_name("SOURCE").relative_to("/"), b"Built from the source package %s of %s" % (source, system))


def add_libraries(program: Path, root: Path) -> None:
    command = ["ldd", str(program)]
    system = Path("/")
    # scripts/package names an emulator if the program has another architecture, which ldd cannot load.
    if emulator := os.environ.get("FLOE_EMULATOR"):
        command = [emulator, "-E", "LD_TRACE_LOADED_OBJECTS=1", str(program)]
        system = Path(os.environ["QEMU_LD_PREFIX"])

    listing = subprocess.check_output(command, text=True)
    libc = re.search(r"=> /(\S*libc\.so\S*)", listing)
    for library in map(Path, re.findall(r"/(\S+)", listing)):
        # The image has no ld.so.cache, so the loader would not find a library in a folder such as /usr/local/lib.
        is_searched = f"=> /{library} " in listing
        place = Path(libc[1]).with_name(library.name) if libc and is_searched else library
        write(root / place, (system / library).read_bytes(), 0o755)
        add_notice(system / library, root)

        for resolver in map(library.with_name, RESOLVERS):
            if (system / resolver).exists():
                write(root / resolver, (system / resolver).read_bytes(), 0o755)


def add_certificates(root: Path) -> None:
    """Prefers Mozilla's list to this machine's bundle, which also has the private CAs of its owner."""
    files = sorted(PUBLIC_CAS.glob("*.crt"))
    if not files:
        bundle = ssl.get_default_verify_paths().cafile
        if bundle is None:
            sys.exit("found no CA certificates; install the package ca-certificates")

        print(f"warning: the image trusts every CA in {bundle}, including private ones", file=sys.stderr)
        files = [Path(bundle)]

    write(root / "etc/ssl/certs/ca-certificates.crt", b"".join(file.read_bytes().rstrip() + b"\n" for file in files))
    add_notice(files[0], root)


def assemble(program: Path, notices: Path, root: Path) -> None:
    """Needs no privileges, so the caller gives the data directory to the image's user."""
    write(root / "usr/bin/floe", program.read_bytes(), 0o755)
    add_libraries(program, root)
    add_certificates(root)

    write(root / "etc/floe/floe.toml", (CHECKOUT / "packaging/container.toml").read_bytes())
    for name, text in SYSTEM_FILES.items():
        write(root / name, text.encode())

    write(root / "usr/share/doc/floe/THIRD-PARTY-NOTICES", notices.read_bytes())
    for document in map(CHECKOUT.joinpath, DOCUMENTS):
        write(root / "usr/share/doc/floe" / document.name, document.read_bytes())

    (root / "tmp").mkdir()
    (root / DATA_DIR).mkdir(parents=True)
    for folder in filter(Path.is_dir, [root, *root.rglob("*")]):
        folder.chmod(0o755)

    (root / "tmp").chmod(0o1777)
    # A container with an arbitrary user id runs in group 0.
    (root / DATA_DIR).chmod(0o770)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)

    assemble(*map(Path, sys.argv[1:]))
