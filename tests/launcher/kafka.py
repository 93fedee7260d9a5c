"""Downloads Apache Kafka's broker and tools."""

import re
import shutil
import subprocess
from pathlib import Path

from . import Unavailable

POM = Path(__file__).with_name("pom.xml")
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
JAVA_MIN = 25
LIMIT_S = 1200


def kafka_version(pom: Path = POM) -> str:
    found = re.search(r"<kafka.version>(.+)</kafka.version>", pom.read_text())
    assert found
    return found[1]


def kafka_classpath(jars: Path, pom: Path = POM) -> str:
    """The jars come from Maven Central, once for each version of pom.xml."""
    _need_java()
    stamp = jars / pom.name
    if not stamp.exists() or stamp.read_text() != pom.read_text():
        if not shutil.which("mvn"):
            raise Unavailable("mvn is missing; install Maven 3.10 or later")
        shutil.rmtree(jars, ignore_errors=True)
        command = ["mvn", "-q", "-B", "-f", str(pom), "dependency:copy-dependencies", f"-DoutputDirectory={jars}"]
        done = subprocess.run(
            command, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=LIMIT_S
        )
        if done.returncode != 0:
            raise Unavailable(f"mvn could not fetch Kafka {kafka_version(pom)}:\n{done.stdout.strip()[-1500:]}")
        shutil.copy(pom, stamp)
    return f"{jars}/*"


def _need_java() -> None:
    remedy = f"install Java {JAVA_MIN} or later"
    if not shutil.which("java"):
        raise Unavailable(f"java is missing; {remedy}")
    said = subprocess.run(["java", "-version"], check=False, capture_output=True, text=True, timeout=60).stderr
    version = re.search(r'version "(\d+)', said)
    if version and int(version[1]) < JAVA_MIN:
        raise Unavailable(f"java is version {version[1]}; {remedy}")
