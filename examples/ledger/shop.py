"""Takes payments. It needs no Kafka client, and keeps working while the cluster is down."""

import os
import random
import time
import uuid

import psycopg
from common import TOPIC, Database, Payment, connect, set_up_process, transaction


def save_payment(shop: Database, payment_id: str, customer: str, cents: int) -> None:
    """Saves a payment and its outbox row. The caller's transaction commits both or neither.

    A caller that has lost the response to its commit must try again with the same payment_id. The
    primary key then rejects the payment if it was saved.
    """
    # This locks the customer until the commit. The lock must come before the outbox row, so that
    # the rows of one customer are in order even if several shops run.
    [(sequence,)] = shop.execute(
        "INSERT INTO customers VALUES (%s, 1) ON CONFLICT (customer)"
        " DO UPDATE SET payments = customers.payments + 1 RETURNING payments", [customer])

    payment = Payment(payment_id, customer, sequence, cents)
    shop.execute("INSERT INTO payments VALUES (%s, %s, %s, %s)", payment)
    shop.execute(
        "INSERT INTO oncemq_outbox (topic, idempotency_key, key, value) VALUES (%s, %s, %s, %s)",
        [TOPIC, payment.key, customer, payment.to_json()])


def count_payments(shop: Database) -> int:
    [(count,)] = shop.execute("SELECT coalesce(sum(payments), 0) FROM customers")
    return int(count)


def main() -> None:
    rate = float(os.environ.get("RATE", "20"))
    count = float(os.environ.get("COUNT", "inf"))
    customers = int(os.environ.get("CUSTOMERS", "20"))
    shop = connect("SHOP_DB")

    while count_payments(shop) < count:
        payment_id = f"payment-{uuid.uuid4()}"  # a real shop gets it with the order
        customer = f"customer-{random.randrange(customers)}"
        with transaction(shop):
            save_payment(shop, payment_id, customer, random.randint(1, 9999))
            if random.random() < 0.1:  # the order fails after all, so nothing may be charged
                raise psycopg.Rollback
        time.sleep(1 / rate)


if __name__ == "__main__":
    set_up_process()
    main()
