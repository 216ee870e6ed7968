"""Books each payment once, and each customer's payments in order.

A bookkeeper that was paused can wake up and book a record of a partition that it has lost. That
does no harm. Every bookkeeper starts at an offset before which all is booked, and commits a booking
before it begins the next. So whichever is first books in order, and the other adds nothing.
"""

import logging
from contextlib import closing

from common import (
    TOPIC,
    Database,
    Payment,
    client_config,
    connect,
    parse_payment,
    set_up_process,
    transaction,
)
from confluent_kafka import Consumer, KafkaException, Message


def book(ledger: Database, payment: Payment) -> None:
    with transaction(ledger):
        booking = ledger.execute(
            "INSERT INTO bookings (idempotency_key, customer, sequence, cents)"
            " VALUES (%s, %s, %s, %s) ON CONFLICT DO NOTHING", payment)
        if booking.rowcount == 1:
            ledger.execute(
                "INSERT INTO balances VALUES (%s, %s) ON CONFLICT (customer)"
                " DO UPDATE SET cents = balances.cents + excluded.cents",
                [payment.customer, payment.cents])
            return

    # The topic finds a conflict only for as long as it remembers the key.
    [booked] = ledger.execute("SELECT idempotency_key, customer, sequence, cents FROM bookings"
                              " WHERE idempotency_key = %s", [payment.key])
    if booked != payment:
        raise ValueError(f"another payment is booked under the key {payment.key}")
    logging.info("payment is already booked: %s", payment.key)


def set_aside(ledger: Database, record: Message, reason: str) -> None:
    """Keeps a record that can never be booked, so that it does not block its partition."""
    position = f"{record.topic()}/{record.partition()} @ {record.offset()}"
    logging.error("cannot book the record: %s: %s", position, reason)
    with transaction(ledger):
        ledger.execute("INSERT INTO unbooked_records VALUES (%s, %s, %s) ON CONFLICT DO NOTHING",
                       [position, reason, record.value()])


def main() -> None:
    ledger = connect("LEDGER_DB")
    config = client_config({
        "group.id": "bookkeepers",
        "auto.offset.reset": "earliest",
        "enable.auto.offset.store": False,  # or an offset could be committed before its booking
        "session.timeout.ms": 10_000,  # how long the partitions of a crashed bookkeeper wait
    })

    with closing(Consumer(config)) as consumer:
        consumer.subscribe([TOPIC])
        while True:
            if (record := consumer.poll(1)) is None:
                continue
            if record.error():
                raise KafkaException(record.error())

            try:
                book(ledger, parse_payment(record))
            except ValueError as error:
                set_aside(ledger, record, str(error))
            consumer.store_offsets(record)  # the client commits it in the background


if __name__ == "__main__":
    set_up_process()
    main()
