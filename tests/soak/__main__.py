"""Runs a soak or its self-test for scripts/test-soak, prints the verdict, and cleans up.

Invariants:
- However the run ends, no process, mount or loop device is left.
- The directory of a run is kept if the run has failed, and only then.
"""

import argparse
import os
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from launcher import ROOT, Unavailable, floe_binary, interruption
from launcher.cluster import CheckFailure

from . import schedule
from .disk import check_machine
from .faults import FAULTS, Fault
from .machines import NODES, ZONES
from .output import conclude, log_to, say
from .soak import Soak

PARTITIONS, SELF_TEST_PARTITIONS = 2_000, 100
# The exit code by which a step tells scripts/test that this machine cannot run it.
NOT_RUN = 77


def positive(text: str) -> int:
    if not text.isdigit() or int(text) == 0:
        raise argparse.ArgumentTypeError("it needs a positive number")
    return int(text)


def fault_list(text: str) -> list[Fault]:
    known = {fault.name: fault for fault in FAULTS}
    if not known.keys() >= set(text.split(",")):
        raise argparse.ArgumentTypeError(f"the faults are {', '.join(known)}")
    return [known[name] for name in text.split(",")]


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/test-soak", add_help=False, allow_abbrev=False)
    parser.add_argument("--minutes", type=positive, default=10)
    parser.add_argument("--seed", type=positive, default=1)
    parser.add_argument("--threads", type=positive)
    parser.add_argument("--faults", type=fault_list, default=FAULTS)
    parser.add_argument("--self-test", action="store_true")
    return parser.parse_args()


def judge(soak: Soak, options: argparse.Namespace) -> str:
    """Returns the verdict of a run that has passed, in the words that scripts/test counts."""
    if not options.self_test:
        schedule.run(soak, options.faults, options.minutes, options.seed)
        return f"seed {options.seed}: valid"

    loss = schedule.self_test(soak)
    if loss is None:
        raise CheckFailure("the audit has not noticed that the drives ignore flushes")
    return f"ignored-flushes: caught by seed {options.seed} ({loss})"


def run(options: argparse.Namespace, directory: Path) -> bool:
    soak = Soak(floe_binary(), directory, options.seed, SELF_TEST_PARTITIONS if options.self_test else PARTITIONS, options.threads)
    try:
        verdict = judge(soak, options)
    except Exception as failure:
        conclude(f"seed {options.seed}: INVALID, {failure if isinstance(failure, CheckFailure) else traceback.format_exc()}")
        conclude(f"The logs, the ledger and the disk images are in {directory}")
        with interruption.held_back():
            soak.save_evidence()
        return False
    finally:
        with interruption.held_back():
            soak.halt_clients()
            soak.machines.remove()

    conclude(verdict)
    return True


def main() -> int:
    options = parse()
    interruption.listen()
    home = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve() / "soak"
    home.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix=f"seed-{options.seed}-", dir=home))
    log_to(directory)

    try:
        check_machine(directory, len(NODES), max(zone.open_files for zone in ZONES))
        say(f"seed {options.seed}, {floe_binary()}, {options.threads or 'the default number of'} threads per node, in {directory}")
        if not run(options, directory):
            return 1
        status = 0
    except Unavailable as reason:
        conclude(f"SKIPPED the soak: {reason}")
        status = NOT_RUN
    except interruption.Interrupted as interrupted:
        conclude(f"The soak was interrupted by {interrupted}.")
        status = interrupted.exit_code
        if (directory / "ledger.json").exists():
            return status

    shutil.rmtree(directory)
    return status


if __name__ == "__main__":
    sys.exit(main())
