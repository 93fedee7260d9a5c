"""`docker compose up` in a clone, from the source to a running node and the demo. This compiles Floe, which takes minutes."""

import os
import shutil
from pathlib import Path
from unittest import mock

from .builder import Builder
from .compose import ComposeTest
from .engine import Image
from .tools import ROOT


class ImageBuild(ComposeTest):
    def load_image(self) -> Image:
        build = self.parse(ROOT / "compose.yaml")["floe"]["build"]
        self.builder = Builder(self.directory / "build", self.logs, build["args"])
        image = self.builder.build(Path(build["context"]))

        program = image.root / "usr/bin/floe"
        if kept := os.environ.get("FLOE_KEEP_BIN"):
            shutil.copy(program, kept)

        self.enterContext(mock.patch.dict(os.environ, FLOE_BIN=str(program)))
        return image

    def test_the_built_image_runs_a_node_and_the_demo(self) -> None:
        self.check_node_of_clone()
        self.await_image_check(self.containers["floe"])
        self.check_demo_of_clone()

        _, sources = self.builder.compiled_crates()
        self.assertEqual({crate for crate in sources if not crate.startswith("floe-")}, set(), "the cached layer lacks these crates")
