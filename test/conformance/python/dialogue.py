"""The line protocol between a Python client and test/conformance, which defines the commands."""

import os
import sys

FLUSH_EVERY = 100
SEND_BATCH = 4
# The isolation level of read and drain, or None. If it is set, their fetches wait for SHORT_FETCH_WAIT_MS.
ISOLATION = os.environ.get("READ_ISOLATION")
SHORT_FETCH_WAIT_MS = 25


def serve(commands):
    """Handles commands from stdin until EOF. The first word of a line selects the command."""
    for line in sys.stdin:
        name, *args = line.split()
        if name not in commands:
            print("unsupported", flush=True)
            continue
        try:
            for row in commands[name](*args) or []:
                print(row)
            print("ok", flush=True)
        except Exception as error:
            print("error", " ".join(repr(error).split()), flush=True)


def values(path):
    """Reads a file with one record per line, in chunks to send between flushes."""
    with open(path) as file:
        lines = file.read().splitlines()
    return [lines[i : i + FLUSH_EVERY] for i in range(0, len(lines), FLUSH_EVERY)]


def batches(path):
    """Reads a file of KEY:VALUE lines, as the send command's batches of (key, value)."""
    with open(path, "rb") as file:
        pairs = [line.split(b":") for line in file.read().splitlines()]
    return [pairs[i : i + SEND_BATCH] for i in range(0, len(pairs), SEND_BATCH)]
