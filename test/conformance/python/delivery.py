"""The arguments of the deliver command of test/conformance. Old clients run this with Python 3.9."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import NamedTuple

PACED_INTERVAL_SECONDS = 0.3


class Payment(NamedTuple):
    id: str
    key: bytes | None
    value: bytes
    headers: list[tuple[str, bytes]]


def payments(ids: str, options: tuple[str, ...]) -> Iterator[Payment]:
    """Yields the payments to send, at the pace of the options."""
    for payment_id in ids.split(","):
        value = payment_id.encode()
        key = None if "no-record-key" in options else value
        headers = [("idempotency-key", value)] if "idempotency-key" in options else []
        yield Payment(payment_id, key, value, headers)
        if "paced" in options:
            time.sleep(PACED_INTERVAL_SECONDS)


def properties(options: tuple[str, ...]) -> dict[str, str]:
    """Returns the options of the form NAME=VALUE."""
    return dict(option.split("=") for option in options if "=" in option)
