"""Has the deliver command of test/conformance, for every tested version of kafka-python."""

import functools
import sys

from delivery import payments, properties
from dialogue import serve
from kafka import KafkaProducer


@functools.cache
def producer_for(options: tuple[str, ...]) -> KafkaProducer:
    is_idempotent = "enable_idempotence" in KafkaProducer.DEFAULT_CONFIG
    advised = {"enable_idempotence": True} if is_idempotent else {"acks": "all", "retries": 100}
    numbers = {name: int(value) for name, value in properties(options).items()}
    return KafkaProducer(bootstrap_servers=sys.argv[1].split(","), **advised, **numbers)


def deliver(topic: str, ids: str, *options: str) -> list[str]:
    """Replaces the producer after a failed send, from which it may not recover."""
    producer = producer_for(options)
    futures = {p.id: producer.send(topic, p.value, p.key, p.headers) for p in payments(ids, options)}
    producer.flush()

    errors = [future.exception for future in futures.values() if future.failed()]
    if errors:
        print(errors, file=sys.stderr)
    if errors and "keep-producer" not in options:
        producer.close()
        producer_for.cache_clear()
    return [payment_id for payment_id, future in futures.items() if future.succeeded()]


serve({"deliver": deliver})
