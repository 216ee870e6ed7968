"""A fake payment provider. It charges once for each Idempotency-Key, and every time without one."""

import json
import logging
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from common import connect, provider_url, set_up_process, transaction

database_lock = threading.Lock()  # the threads share a connection, and so its transaction


def charge(key: str | None, body: bytes) -> int:
    request = json.loads(body)
    payment = (key, request["customer"], request["sequence"], request["cents"])
    if database.execute("INSERT INTO charges (idempotency_key, customer, sequence, cents)"
                        " VALUES (%s, %s, %s, %s) ON CONFLICT DO NOTHING", payment).rowcount:
        return 201

    [charged] = database.execute("SELECT idempotency_key, customer, sequence, cents FROM charges"
                                 " WHERE idempotency_key = %s", [key])
    return 200 if charged == payment else 422


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with database_lock, transaction(database):
                status = charge(self.headers["Idempotency-Key"], body)
        except psycopg.Error:
            if database.closed:
                logging.exception("lost the database")
                os._exit(1)  # sys.exit would end only this thread
            status = 500
        except (KeyError, TypeError, ValueError):
            status = 400
        self.send_response(status)
        self.end_headers()


if __name__ == "__main__":
    set_up_process()
    database = connect("PROVIDER_DB")
    url = provider_url()
    ThreadingHTTPServer((str(url.hostname), url.port or 80), Handler).serve_forever()
