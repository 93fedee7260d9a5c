"""nginx with the configuration of the guide."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from launcher.cluster import check, until

from .guide import blocks
from .servers import PROXY_PORT, AppServer


@contextmanager
def nginx(directory: Path, first: AppServer, second: AppServer) -> Iterator[str]:
    """Balances between two servers, with the directory's certificate. Yields the URL."""
    addresses = {"apps1:9792": f"127.0.0.1:{first.port}", "apps2:9792": f"127.0.0.1:{second.port}", "listen 443": f"listen 127.0.0.1:{PROXY_PORT}"}
    [site] = [block.text for block in blocks(addresses) if block.language == "nginx"]

    paths = "".join(f"{kind}_temp_path nginx-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (directory / "nginx.conf").write_text(f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {paths} {site} }}")

    # nginx writes this file once it listens.
    pid = directory / "nginx.pid"
    pid.unlink(missing_ok=True)

    with subprocess.Popen(["nginx", "-p", str(directory), "-c", "nginx.conf", "-e", "nginx.log"]) as process:
        try:
            until(lambda: pid.exists() or process.poll() is not None, "nginx listens")
            check(process.poll() is None, "nginx has exited")
            yield f"https://127.0.0.1:{PROXY_PORT}"
        finally:
            process.kill()
