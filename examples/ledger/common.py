"""What the programs share: the payment, and their connections.

No program tries to recover from an error of its database or its consumer. Each exits with code 1,
and its supervisor starts it again. That is the same path as after a crash, which must work anyway.
"""

import json
import logging
import os
import re
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from operator import methodcaller
from typing import Any, NamedTuple
from urllib.parse import SplitResult, urlsplit

import psycopg
from confluent_kafka import Message

TOPIC = "payments"

Database = psycopg.Connection[tuple[Any, ...]]


class Payment(NamedTuple):
    key: str  # the payment's ID, and so its idempotency key
    customer: str
    sequence: int  # counts the customer's payments from 1
    cents: int

    def to_json(self) -> str:
        fields = {"customer": self.customer, "sequence": self.sequence, "cents": self.cents}
        return json.dumps(fields)


def read_headers(record: Message) -> dict[str, bytes | None]:
    """Returns the headers by their names in lower case. Call it only once for a record.

    For a name that is not UTF-8, confluent-kafka returns a broken list, which crashes Python.
    Python checks the result and raises SystemError instead, but not in a call that it has
    optimized, and not in a second call. It never optimizes the check out of methodcaller.
    """
    try:
        headers = methodcaller("headers")(record)
    except (SystemError, UnicodeDecodeError) as error:
        raise ValueError("the name of a header is not UTF-8") from error
    return {name.lower(): value for name, value in headers or []}


def parse_payment(record: Message) -> Payment:
    """Raises ValueError unless the database and the provider can take the record's payment."""
    key = read_headers(record).get("idempotency-key")
    if not isinstance(key, bytes):
        raise ValueError("the record has no idempotency key")

    try:
        payment = Payment(key.decode(), **json.loads(record.value() or b""))
    except (TypeError, RecursionError) as error:
        raise ValueError("the value must have exactly customer, sequence and cents") from error

    for name in payment.key, payment.customer:
        if not isinstance(name, str) or not re.fullmatch(r"[!-~]{1,200}", name):
            raise ValueError("the key and the customer must be 1 to 200 visible ASCII characters")
    for number in payment.sequence, payment.cents:
        if type(number) is not int or not 0 < number < 2**31:
            raise ValueError("sequence and cents must be positive 32-bit integers")
    return payment


def setting(name: str) -> str:
    return os.environ.get(name) or sys.exit(f"the environment variable {name} is required")


def provider_url() -> SplitResult:
    url = urlsplit(setting("PROVIDER_URL"))
    if url.scheme not in ("http", "https") or not url.hostname:
        sys.exit("PROVIDER_URL must be a URL such as http://127.0.0.1:8080")
    return url


def connect(name: str) -> Database:
    # Behind PgBouncer, each transaction can get another session, which lacks the prepared
    # statements and the settings of the previous one.
    return psycopg.connect(setting(name), autocommit=True, connect_timeout=10,
                           prepare_threshold=None)


@contextmanager
def transaction(database: Database) -> Iterator[None]:
    """Begins a transaction with the settings that every write needs."""
    with database.transaction():
        # A process that is paused must not keep the others waiting for its locks.
        database.execute("SET LOCAL idle_in_transaction_session_timeout = '10s'")
        # A record is acknowledged after its commit, so a crash of the database must not undo that.
        database.execute("SELECT set_config('synchronous_commit', 'on', true)"
                         " WHERE current_setting('synchronous_commit') = 'off'")
        yield


def client_config(config: dict[str, Any]) -> dict[str, Any]:
    extra: dict[str, Any] = json.loads(os.environ.get("CLIENT_CONFIG", "{}"))
    return {"bootstrap.servers": setting("BOOTSTRAP_SERVERS")} | config | extra


def set_up_process() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # lets a consumer leave its group
