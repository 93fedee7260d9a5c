"""Single sign-on and certificate revocation on a closed cluster, with the Java client, librdkafka, floe and HTTP."""

import dataclasses
import os
import socket
import ssl
import struct
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from ..access import ADMIN
from ..clients import Client
from ..driver import Driver, Failed
from ..scenarios import SESSION_MS, check
from .issuer import GROUP, STRANGER, Issuer

if TYPE_CHECKING:
    from ..run import Run

CLIENTS = ("java", "confluent-kafka")
PREFIX = "sso-"
PARTITIONS = 3
# Together they make a stream that lasts for three tokens.
COUNT, INTERVAL_MS = 1500, 20


def run(run: "Run", issuer: Issuer, is_wanted: Callable[[str], bool]) -> None:
    resources = ("--topic-prefix", PREFIX, "--group-prefix", PREFIX)
    granted = _floe(run, "acl", "add", "--allow", f"Group:{GROUP}", "--producer", "--consumer", *resources)
    check(granted.returncode == 0, granted.stderr)
    for client in run.clients:
        cells: dict[str, Callable[[], None]] = {}
        if client.name in CLIENTS:
            cells["sso: renewal and key rotation"] = partial(_outlives_tokens, run, issuer, client)
        if client.name == "java":
            cells["sso: wrong audience"] = partial(_names_the_cause, run, issuer, client)
            cells["sso: floe and HTTP"] = partial(_floe_and_http, run, issuer)
            cells["revoked certificate"] = partial(_revocation, run)
        for cell, body in cells.items():
            if is_wanted(cell):
                run.attempt(client, cell, body)


def _floe(run: "Run", *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs floe as the user of the environment, unless the arguments name a token."""
    command = [run.cluster.binary, *arguments, "--server", run.cluster.native]
    return subprocess.run(command, input="x\n", capture_output=True, text=True, timeout=60)


def _open(run: "Run", issuer: Issuer, client: Client, user: str) -> Driver:
    environment = client.environment | {"FLOE_CLIENT_USER": user, "FLOE_CLIENT_TOKEN_URL": issuer.url + "/token"}
    driver: Driver = run.open(dataclasses.replace(client, environment=environment))
    return driver


def _outlives_tokens(run: "Run", issuer: Issuer, client: Client) -> None:
    """A producer and a consumer, allowed only by their group, see no error while tokens expire and the key changes."""
    topic = run.topics.create(PREFIX + client.name, PARTITIONS, {})
    producer, consumer = f"{client.name}-producer", f"{client.name}-consumer"
    writer, reader = _open(run, issuer, client, producer), _open(run, issuer, client, consumer)
    reader.start("group", group=topic, topic=topic, session_ms=SESSION_MS)
    writer.start("stream", topic=topic, partitions=PARTITIONS, count=COUNT, interval_ms=INTERVAL_MS)
    writer.await_events(bool, 60, "the first acknowledgement")
    issuer.rotate()
    writer.finish(180)
    failed = [event for event in writer.snapshot() if "failed" in event]
    check(not failed, f"{len(failed)} records failed: {failed[:1]}")
    stored = sum(run.topics.wire.end_offset(topic, partition) for partition in range(PARTITIONS))
    check(stored == COUNT, f"{stored} of {COUNT} records are stored")
    reader.await_events(lambda events: len({tuple(record) for event in events for record in event.get("records", ())}) == COUNT, 60, "reading all records")
    reader.leave()
    for user in (producer, consumer):
        check(issuer.issued[user] >= 3, f"{user} asked for only {issuer.issued[user]} tokens")
    writer.close()
    reader.close()


def _names_the_cause(run: "Run", issuer: Issuer, client: Client) -> None:
    topic = run.topics.create(PREFIX + "refused", 1, {})
    writer = _open(run, issuer, client, STRANGER)
    try:
        writer.call("stream", topic=topic, partitions=1, count=1, interval_ms=0)
        reported = str(writer.snapshot())
    except Failed as failure:
        reported = str(failure)
    writer.close()
    check("another-service" in reported, f"the client reported: {reported}")
    check(run.topics.wire.end_offset(topic, 0) == 0, "a record was stored")


def _floe_and_http(run: "Run", issuer: Issuer) -> None:
    topic = run.topics.create(PREFIX + "floe", 1, {})
    path = os.path.join(run.cluster.certificates, "token.jwt")
    for token, status, text in (
        (issuer.token("ann", lifetime_s=600), 200, ""),
        (issuer.token(ADMIN, (), 600), 403, "is not allowed"),
        (issuer.token("ann", lifetime_s=-5), 401, "expired"),
    ):
        with open(path, "w") as file:
            file.write(token + "\n")
        done = _floe(run, "produce", topic, "--token-file", path)
        check((done.returncode == 0) == (status == 200) and text in done.stderr, f"floe produce: {done.stderr}")
        answer = _get(run, f"/api/v1/topics/{topic}", token)
        check(answer[0] == status and text in answer[1], f"HTTP: {answer}")


def _get(run: "Run", path: str, token: str) -> tuple[int, str]:
    request = urllib.request.Request(f"https://127.0.0.1:{run.cluster.base_port + 2}{path}", headers={"Authorization": f"Bearer {token}"})
    https = urllib.request.HTTPSHandler(context=_trusting(run))
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(request, timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def _trusting(run: "Run") -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(run.cluster.ca)
    return context


def _revocation(run: "Run") -> None:
    """`floe cert revoke` ends an idle Kafka connection, and the certificate is refused afterwards."""
    pair = os.path.join(run.cluster.certificates, "client-leaver")

    def cert(*arguments: str) -> None:
        subprocess.run([run.cluster.binary, "cert", *arguments, "--dir", run.cluster.certificates], check=True, capture_output=True, timeout=60)

    def connect() -> ssl.SSLSocket:
        plain = socket.create_connection(("127.0.0.1", run.cluster.base_port + 1), timeout=30)
        return context.wrap_socket(plain, server_hostname="127.0.0.1")

    cert("client", "leaver")
    context = _trusting(run)
    context.load_cert_chain(pair + ".pem", pair + ".key")
    with connect() as connection, connection.makefile("rb") as answers:
        # ApiVersions version 0, without a client id.
        connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
        answers.read(struct.unpack(">i", answers.read(4))[0])
        cert("revoke", pair + ".pem")
        check(answers.read(1) == b"", "the node sent data instead of closing the connection")
    try:
        with connect() as connection:
            connection.recv(1)
    except ssl.SSLError as error:
        check("REVOKED" in str(error), f"refused with {error}")
    else:
        raise AssertionError("the revoked certificate got no alert")
