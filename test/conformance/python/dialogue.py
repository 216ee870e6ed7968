"""How a client program in Python talks with `go run ./test/conformance`, whose documentation says what is asked and answered."""

import sys

FLUSH_EVERY = 100


def serve(commands):
    """Answers the lines of the input until it ends. The first word of a line is the name of a command."""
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
    """Reads the records of a file, one a line, as many at a time as a program sends before it waits for the answers."""
    with open(path) as file:
        lines = file.read().splitlines()
    return [lines[i : i + FLUSH_EVERY] for i in range(0, len(lines), FLUSH_EVERY)]
