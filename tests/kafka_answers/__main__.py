"""``python -m tests.kafka_answers FOLDER``: record Apache Kafka's responses again, in this package's JSON files.

FOLDER contains the broker's jars. To download them, run
``mvn -f tests/interop/pom.xml dependency:copy-dependencies -DoutputDirectory=FOLDER``.
"""

import json
import sys
from dataclasses import dataclass
from pathlib import Path

from raylog.lab.ports import free_port
from raylog.lab.servers.kafka_server import KafkaServer
from tests.kafka_answers.asking import Asker
from tests.kafka_answers.recorded import ANSWERS, BROKER_SETTINGS, SITUATIONS, asked, has_error, prepare
from tests.kafka_answers.timeouts import AMPLE_TIMEOUT_MS, TIMEOUT_ANSWERS, outcomes

_USERS = ("root", "nobody")
_LOGINS = " ".join(f'user_{name}="{name}"' for name in _USERS)


@dataclass(kw_only=True)
class _GuardedKafka(KafkaServer):
    """A Kafka server with ACLs, under which the user ``nobody`` has no permissions."""

    def _addresses(self) -> dict[str, str]:
        controller, own = free_port(), free_port()
        listeners = f"SASL_PLAINTEXT://{self.bootstrap},PLAINTEXT://127.0.0.1:{own}"
        return {
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": listeners,
            "inter.broker.listener.name": "PLAINTEXT",
            "listener.security.protocol.map": ",".join(
                f"{name}:{protocol}"
                for name, protocol in {
                    "CONTROLLER": "PLAINTEXT",
                    "PLAINTEXT": "PLAINTEXT",
                    "SASL_PLAINTEXT": "SASL_PLAINTEXT",
                }.items()
            ),
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": (
                f"org.apache.kafka.common.security.plain.PlainLoginModule required {_LOGINS};"
            ),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:root",
        }


def record_refusals(libraries: Path) -> None:
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    login |= {"sasl.username": "root", "sasl.password": "root"}
    options = {"is_short_lived": True, "client_settings": login, "settings": BROKER_SETTINGS}
    with _GuardedKafka(libraries=libraries, **options) as kafka:
        ids = prepare(kafka.connection)
        lines = []
        for situation, (user, name) in SITUATIONS.items():
            asker = Asker(kafka.bootstrap, user, ids)
            for api in asked(situation):
                answer = asker.ask(*api, name)
                if has_error(answer):
                    lines.append(json.dumps([situation, *api, answer]))
    ANSWERS.write_text("[\n" + ",\n".join(lines) + "\n]\n")


def record_timeouts(libraries: Path) -> None:
    """A timeout of 1 ms is left out, because Kafka's controller sometimes meets it and sometimes does not."""
    with KafkaServer(libraries=libraries, is_short_lived=True) as kafka:
        found = {timeout_ms: outcomes(kafka.bootstrap, timeout_ms) for timeout_ms in (AMPLE_TIMEOUT_MS, 0, -1)}
    lines = [
        f"{json.dumps(name)}: {json.dumps({timeout_ms: codes[name] for timeout_ms, codes in found.items()})}"
        for name in found[AMPLE_TIMEOUT_MS]
    ]
    TIMEOUT_ANSWERS.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    record_refusals(Path(sys.argv[1]))
    record_timeouts(Path(sys.argv[1]))
