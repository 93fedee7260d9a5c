"""The few Kafka requests that the drills send, so that they need no client library."""

import base64
import hashlib
import hmac
import os
import socket
import struct
import time
from collections.abc import Sequence
from dataclasses import dataclass

from launcher.cluster import CheckFailure, check

CREATE_TOPICS, FIND_COORDINATOR, JOIN_GROUP, SYNC_GROUP, OFFSET_COMMIT = 19, 10, 11, 14, 8
SASL_HANDSHAKE, SASL_AUTHENTICATE, CREATE_ACLS, ALTER_USER_SCRAM_CREDENTIALS = 17, 36, 30, 51
INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, END_TXN = 22, 24, 26
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and CONCURRENT_TRANSACTIONS.
RETRIABLE = (14, 15, 51)
TIMEOUT_S = 120
SESSION_MS = 1_800_000
SCRAM_SHA_256, ITERATIONS = 1, 4096
SALT = os.urandom(16)
SALTED_PASSWORD = hashlib.pbkdf2_hmac("sha256", os.urandom(16), SALT, ITERATIONS)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def blob(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def array(items: Sequence[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def compact(data: bytes) -> bytes:
    """A string or bytes field of a flexible version. One length byte is enough below 127 bytes."""
    return bytes([len(data) + 1]) + data


@dataclass(frozen=True)
class Member:
    id: str
    # The encoded group, generation and member id, with which the member's requests begin.
    identity: bytes


class Response:
    def __init__(self, data: bytes) -> None:
        self.data, self.position = data, 0

    def take(self, count: int) -> bytes:
        self.position += count
        return self.data[self.position - count : self.position]

    def integer(self, size: int) -> int:
        return int.from_bytes(self.take(size), signed=True, byteorder="big")

    def string(self) -> str:
        return self.take(max(self.integer(2), 0)).decode()

    def check(self, what: str) -> None:
        """Reads an error code, which must be 0."""
        code = self.integer(2)
        check(code == 0, f"{what}: Kafka error {code}")


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def call(self, key: int, version: int, body: bytes) -> Response:
        try:
            self.socket.sendall(blob(struct.pack(">hhi", key, version, 0) + string("drill") + body))
            size = self.reader.read(4)
            check(len(size) == 4, f"the node closed the connection during request {key}")
            return Response(self.reader.read(int.from_bytes(size, "big"))[4:])
        except OSError as error:
            raise CheckFailure(f"request {key} failed: {error}") from error

    def authenticate(self, user: str, password: str) -> None:
        """Authenticates with SCRAM-SHA-256. The server's signature is not checked."""
        self.call(SASL_HANDSHAKE, 1, string("SCRAM-SHA-256")).check("SaslHandshake")
        first = f"n={user},r={os.urandom(16).hex()}"
        challenge = self._exchange(f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
        key, final = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
        proof = bytes(left ^ right for left, right in zip(key, signature, strict=True))
        self._exchange(f"{final},p={base64.b64encode(proof).decode()}")

    def _exchange(self, message: str) -> str:
        response = self.call(SASL_AUTHENTICATE, 0, blob(message.encode()))
        response.check("SaslAuthenticate")
        response.string()
        return response.take(response.integer(4)).decode()

    def create_topic(self, name: str) -> None:
        topic = string(name) + struct.pack(">ih", 1, 3) + array([]) + array([])
        response = self.call(CREATE_TOPICS, 2, array([topic]) + struct.pack(">i?", TIMEOUT_S * 1000, False))
        response.take(8)
        response.check(f"create topic {response.string()}")

    def find_coordinator(self, group: str) -> int:
        response = self.call(FIND_COORDINATOR, 0, string(group))
        response.check(f"find the coordinator of {group}")
        return response.integer(4)

    def retried(self, key: int, version: int, body: bytes, skip_bytes: int) -> Response:
        """Repeats a request while the error code that follows `skip_bytes` is retriable. Stops before that code."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            response = self.call(key, version, body)
            response.take(skip_bytes)
            code = response.integer(2)
            response.position = skip_bytes
            if code not in RETRIABLE or time.monotonic() > deadline:
                return response
            time.sleep(0.02)

    def find_transaction_coordinator(self, transactional_id: str) -> int:
        response = self.retried(FIND_COORDINATOR, 1, string(transactional_id) + b"\1", 4)
        response.check(f"find the coordinator of {transactional_id}")
        response.string()
        return response.integer(4)

    def commit_transaction(self, transactional_id: str, topic: str) -> None:
        """Commits a transaction that has partition 0 of the topic but no records. The partition gets a marker."""
        name = string(transactional_id)
        initialized = self.retried(INIT_PRODUCER_ID, 0, name + struct.pack(">i", 60_000), 4)
        initialized.check(f"initialize {transactional_id}")
        producer = name + initialized.take(10)
        partitions = array([string(topic) + array([struct.pack(">i", 0)])])
        added = self.retried(ADD_PARTITIONS_TO_TXN, 0, producer + partitions, 4 + len(partitions))
        added.check(f"add a partition for {transactional_id}")
        self.retried(END_TXN, 0, producer + b"\1", 4).check(f"commit for {transactional_id}")

    def join_group(self, group: str, topic: str) -> Member:
        """Joins a new group. The member stays until its session expires."""
        subscription = blob(struct.pack(">h", 0) + array([string(topic)]) + blob(b""))
        protocols = string("consumer") + array([string("range") + subscription])
        joined = self.call(JOIN_GROUP, 0, string(group) + struct.pack(">i", SESSION_MS) + string("") + protocols)
        joined.check(f"join {group}")
        generation, _protocol, _leader, member = joined.take(4), joined.string(), joined.string(), joined.string()
        identity = string(group) + generation + string(member)
        self.call(SYNC_GROUP, 0, identity + array([string(member) + blob(b"")])).check(f"sync {group}")
        return Member(member, identity)

    def create_group(self, group: str, topic: str) -> str:
        """Joins a new group and commits an offset. Returns the member's id."""
        member = self.join_group(group, topic)
        offsets = array([string(topic) + array([struct.pack(">iq", 0, 0) + string("")])])
        committed = self.call(OFFSET_COMMIT, 2, member.identity + struct.pack(">q", -1) + offsets)
        committed.take(4 + len(string(topic)) + 8)
        committed.check(f"commit for {group}")
        return member.id

    def create_user(self, name: str) -> None:
        credential = struct.pack(">bi", SCRAM_SHA_256, ITERATIONS) + compact(SALT) + compact(SALTED_PASSWORD)
        # No header tags, no deletions and one upsertion. The upsertion and the request end without tags.
        body = bytes([0, 1, 2]) + compact(name.encode()) + credential + bytes([0, 0])
        response = self.call(ALTER_USER_SCRAM_CREDENTIALS, 0, body)
        response.take(6 + len(compact(name.encode())))
        response.check(f"create user {name}")

    def create_acl(self, name: str) -> None:
        """Allows the user of this name to read the topic of this name."""
        topic, literal, read, allow = b"\2", b"\3", b"\3", b"\3"
        acl = topic + string(name) + literal + string(f"User:{name}") + string("*") + read + allow
        response = self.call(CREATE_ACLS, 1, array([acl]))
        response.take(8)
        response.check(f"create an ACL for {name}")
