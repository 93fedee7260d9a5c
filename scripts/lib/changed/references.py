"""Finds the files that Rust code reads, at compile time or in a test, from the paths in its string literals.

Invariants:
- A path counts if it is relative to its source file, begins with `../` from its package, or follows `root().join(`.
- A path that names a folder, or continues with a placeholder, refers to everything in that folder.
- Any other use of `root()` or of the package's parent folder refers to every file.
"""

import os
import re
from dataclasses import dataclass
from functools import cache

from .checkout import all_files, is_within, text_of
from .workspace import Kind, Workspace

# The optional start of the literal is where the package's folder is put in front of it.
PATH_LITERAL = re.compile(r'(?P<from_root>root\(\)\s*\.join\(\s*(?:format!\(\s*)?)?"(?:\{\w*\})?/?(?P<path>[\w.][\w./-]*)(?P<placeholder>\{[^"\s]*)?"')
COMPUTED_PATH = re.compile(
    r'(?<![\w.])(?<!fn )root\(\)(?!\s*\.join\(\s*(format!\(\s*)?"[\w.])'
    r'|(?<!fn root\(\) -> &\'static Path \{\n    Path::new\(env!\(")CARGO_MANIFEST_DIR"\)+\s*\.(parent|ancestors|join\("\.\."\))'
)
DOCTEST_ATTRIBUTE = re.compile(r"#\[cfg\((all\()?doctest\b.*\n#\[doc = include_str!\($")


@dataclass(frozen=True)
class Reference:
    source: str
    path: str
    # The only tests that the literal is compiled into, if it is in a part of a library that the product lacks.
    only_in: Kind | None


def scope_of(text: str, position: int) -> Kind | None:
    if DOCTEST_ATTRIBUTE.search(text, max(0, position - 200), position):
        return Kind.DOCTESTS

    module_start = text.rfind("\n#[cfg(test)]\nmod tests {\n", 0, position)
    if module_start >= 0 and text.find("\n}\n", module_start, position) < 0:
        return Kind.UNIT_TESTS

    return None


def resolve(literal: re.Match[str], source: str, package_folder: str) -> list[str]:
    """The paths from the root that a literal may stand for."""
    path = literal["path"]

    if literal["from_root"]:
        origins = [""]
    elif path.startswith("../"):
        origins = [os.path.dirname(source), package_folder]
    elif os.path.splitext(path)[1] and not literal["placeholder"]:
        # Without an extension, the literal is probably a word, which a folder may be named after by chance.
        origins = [os.path.dirname(source)]
    else:
        origins = []

    known_part = os.path.dirname(path) if literal["placeholder"] else path
    return [os.path.normpath(os.path.join(origin, known_part)) for origin in origins]


def references_in(source: str, package_folder: str) -> list[Reference]:
    text = text_of(source)
    references = [Reference(source, ".", scope_of(text, found.start())) for found in COMPUTED_PATH.finditer(text)]

    for literal in PATH_LITERAL.finditer(text):
        references += [Reference(source, path, scope_of(text, literal.start())) for path in resolve(literal, source, package_folder)]

    return references


@cache
def all_references(workspace: Workspace) -> list[Reference]:
    references = []
    for file in all_files():
        if file.endswith(".rs") and (package := workspace.owner_of(file)):
            references += references_in(file, package.folder)

    return references


def references_to(file: str, workspace: Workspace) -> list[Reference]:
    return [reference for reference in all_references(workspace) if is_within(file, reference.path)]
