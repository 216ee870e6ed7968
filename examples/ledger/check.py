"""Compares the three databases, and exits with code 1 unless they agree.

A payment that is still on its way counts as missing, so stop the shops first.
"""

import sys
from collections import Counter
from collections.abc import Iterator

from common import Database, Payment, connect


def compare(payments: list[Payment], copies: list[Payment], verb: str) -> Iterator[str]:
    expected, found = Counter(payments), Counter(copies)
    for payment in expected - found:
        yield f"not {verb}: {payment}"
    for payment in found - expected:
        yield f"{verb} {found[payment]} times instead of {expected[payment]}: {payment}"


def check_order(copies: list[Payment], verb: str) -> Iterator[str]:
    last: Counter[str] = Counter()
    for payment in copies:
        if payment.sequence != last[payment.customer] + 1:
            yield f"{verb} out of order, after sequence {last[payment.customer]}: {payment}"
        last[payment.customer] = payment.sequence


def check_ledger(ledger: Database, bookings: list[Payment]) -> Iterator[str]:
    totals: Counter[str] = Counter()
    for booking in bookings:
        totals[booking.customer] += booking.cents

    balances = Counter({name: cents for name, cents in ledger.execute("TABLE balances")})
    for customer in (balances - totals) + (totals - balances):
        yield f"balance of {customer} is {balances[customer]} instead of {totals[customer]}"
    for position, reason, _ in ledger.execute("TABLE unbooked_records"):
        yield f"cannot be booked: {position}: {reason}"


def main() -> int:
    shop, ledger, provider = connect("SHOP_DB"), connect("LEDGER_DB"), connect("PROVIDER_DB")
    payments = [Payment(*row) for row in shop.execute("TABLE payments")]
    bookings = [Payment(*row[1:]) for row in ledger.execute("TABLE bookings ORDER BY id")]
    charges = [Payment(*row[1:]) for row in provider.execute("TABLE charges ORDER BY id")]

    for name, rows in ("shop", payments), ("ledger", bookings), ("provider", charges):
        print(f"{name:8} {len(rows):6} payments {sum(row.cents for row in rows) / 100:12.2f}")
    problems = [*compare(payments, bookings, "booked"), *compare(payments, charges, "charged"),
                *check_order(bookings, "booked"), *check_order(charges, "charged"),
                *check_ledger(ledger, bookings)]
    print("\n".join(problems) or "The books agree.")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
