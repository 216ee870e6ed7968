"""Has the deliver command of test/conformance, for every tested version of confluent-kafka."""

from __future__ import annotations

import functools
import sys

from confluent_kafka import KafkaError, Message, Producer
from delivery import payments, properties
from dialogue import serve


@functools.cache
def producer_for(options: tuple[str, ...]) -> Producer:
    return Producer({"bootstrap.servers": sys.argv[1], "enable.idempotence": True, **properties(options)})


def deliver(topic: str, ids: str, *options: str) -> list[str]:
    acknowledged: list[str] = []

    def report(error: KafkaError | None, record: Message) -> None:
        if error:
            print(record.value(), error, file=sys.stderr)
        else:
            acknowledged.append(record.value().decode())

    producer = producer_for(options)
    for payment in payments(ids, options):
        producer.produce(topic, payment.value, payment.key, headers=payment.headers, on_delivery=report)
    producer.flush()
    return acknowledged


serve({"deliver": deliver})
