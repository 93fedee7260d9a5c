"""Prints the plan for the changes since a commit, which is the only argument, or empty for the default.

Each line begins with its kind: `base` describes the changes, `step` is a step for the runner, `suite` stands for the
steps of that suite, and `remark` says what is left out. The working directory is the root of the checkout.
"""

import subprocess
import sys

from .checkout import changed_files, default_base, git
from .impact import Impact, UnknownReach
from .plan import Plan, whole_plan
from .workspace import Workspace


def choose_base(revision: str) -> tuple[str, str]:
    """Returns the base commit and the reason for it."""
    if not revision:
        return default_base()

    try:
        return git("rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}").strip(), f"--base {revision}"
    except subprocess.CalledProcessError:
        print(f"scripts/test: --base needs a commit, and '{revision}' is none", file=sys.stderr)
        sys.exit(2)


def main() -> None:
    base, reason = choose_base(sys.argv[1])
    files = changed_files(base)
    print(f"base Files changed since {base[:8]} ({reason}): {len(files)}")

    try:
        lines = Plan(Impact(Workspace(), files)).lines()
    except UnknownReach as doubt:
        lines = whole_plan(str(doubt))

    print("\n".join(lines))


main()
