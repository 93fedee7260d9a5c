"""A mirror authenticates with a token from a file, at a broker whose certificate must be pinned."""

import base64
import json
import time

from .broker import OLD_CERTIFICATE, TOKENS
from .case import KafkaTest
from .sites import eventually, numbered


class Tokens(KafkaTest):
    def write_token(self, lifetime_s: int) -> str:
        """Kafka's default validator accepts unsigned tokens."""
        now = int(time.time())
        parts = {"alg": "none"}, {"sub": "bearer", "iat": now - 100, "exp": now + lifetime_s}
        token = "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)

        draft = self.directory / "token"
        draft.write_text(token + "\n")
        draft.replace(self.floe.sources / "old.token")
        return token

    def test_a_replaced_token_is_used_without_a_restart(self) -> None:
        topic = "token-orders"
        add = ("mirror", "add", "old", "--topics", topic, "--groups", "absent")
        login = {"mechanism": "OAUTHBEARER", "token_file": "old.token", "token_extensions.logicalCluster": "lkc-1"}
        self.kafka.create(topic)
        self.kafka.write(topic, numbered("first", 10))

        expired = self.write_token(-10)
        self.floe.define("old", TOKENS, ca=str(self.broker.ca), **login)
        self.assertRegex(self.refusal(self.floe, *add), "(?s)version 1.*pin this certificate")
        self.floe.define("old", TOKENS, ca=str(OLD_CERTIFICATE), **login)
        refusal = self.refusal(self.floe, *add)
        self.assertRegex(refusal, "(?s)refused the login.*token_file")
        self.assertNotIn(expired, refusal)

        self.write_token(3600)
        self.floe.run(*add)
        self.assert_copied(topic)

        # Kafka ends each session after 5 s.
        logins = self.broker.reauthentications()
        eventually(lambda: self.broker.reauthentications() > logins + 2, "the sessions are renewed on their connections")

        self.write_token(-10)
        eventually(lambda: "token_file" in str(self.floe.mirrored()[topic]["detail"]), "the status names the token")
        self.kafka.write(topic, numbered("second", 10))
        self.write_token(3600)
        self.assert_copied(topic)
