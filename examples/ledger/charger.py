"""Takes payments from a queue, and has the provider charge each one under its idempotency key.

The queue is ordered: it delivers a customer's next payment once the previous one is accepted.
"""

import logging
import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from urllib.parse import SplitResult

from common import TOPIC, Payment, client_config, parse_payment, provider_url, set_up_process
from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer

GROUP = "chargers"


def charge(url: SplitResult, payment: Payment) -> None:
    """Raises ValueError if another attempt would fail too."""
    connection = HTTPSConnection if url.scheme == "https" else HTTPConnection
    headers = {"Idempotency-Key": payment.key, "Content-Type": "application/json"}
    with closing(connection(url.netloc, timeout=5)) as provider:
        provider.request("POST", f"{url.path.rstrip('/')}/charges", payment.to_json(), headers)
        status = provider.getresponse().status

    if status in (400, 422):
        raise ValueError(f"the provider responded with status {status}")
    if status not in (200, 201):
        raise HTTPException(f"the provider responded with status {status}")


def process(url: SplitResult, record: Message) -> AcknowledgeType:
    position = f"{record.topic()}/{record.partition()} @ {record.offset()}"
    try:
        charge(url, parse_payment(record))
    except (OSError, HTTPException) as error:
        # The provider may have charged it. The key makes the next attempt safe.
        logging.warning("releasing the record: %s: %s", position, error)
        return AcknowledgeType.RELEASE
    except ValueError as error:
        logging.error("rejecting the record: %s: %s", position, error)
        # The broker keeps it as a dead letter, and holds the customer's later payments until an
        # operator retries or skips it. So record a declined card as an outcome, and accept it.
        return AcknowledgeType.REJECT
    return AcknowledgeType.ACCEPT


def main() -> None:
    url = provider_url()
    # In the implicit mode, the next poll would accept every record, even one that has failed.
    config = client_config({"group.id": GROUP, "share.acknowledgement.mode": "explicit"})

    with ShareConsumer(config) as consumer:
        consumer.subscribe([TOPIC, f"retry.{GROUP}"])
        while True:
            records = consumer.poll(1)
            deadline = time.monotonic() + 20  # all their locks end after 30 seconds
            for record in records:
                if record.error():
                    raise KafkaException(record.error())
                in_time = time.monotonic() < deadline
                outcome = process(url, record) if in_time else AcknowledgeType.RELEASE
                consumer.acknowledge(record, outcome)

            for partition, error in consumer.commit_sync().items():
                if error:
                    logging.warning("records may be delivered again: %s: %s", partition, error)


if __name__ == "__main__":
    set_up_process()
    main()
