"""An ERP's webhook, whose table has a unique key on the order's number. It answers 409 to a repeat.

Usage: erp.py HOST PORT FOLDER_OF_THE_CERTIFICATE AUTHORIZATION
It prints each order that it has stored.
"""

import json
import sqlite3
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

host, port, certificates, authorization = sys.argv[1:]
database = sqlite3.connect(":memory:", check_same_thread=False)
database.execute("CREATE TABLE orders (number TEXT PRIMARY KEY)")
lock = threading.Lock()


def store(numbers):
    """Stores all orders of a request or none, and returns the status of the response."""
    with lock:
        try:
            with database:
                database.executemany("INSERT INTO orders VALUES (?)", [[it] for it in numbers])
        except sqlite3.IntegrityError:
            return 409
        print(*numbers, sep="\n", flush=True)
        return 201


class Webhook(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_HEAD(self):
        self.answer(200)

    def do_POST(self):
        lines = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.headers["Authorization"] != authorization:
            self.answer(401)
        else:
            self.answer(store([json.loads(line["value"])["id"] for line in lines]))

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(f"{certificates}/server.crt", f"{certificates}/server.key")
server = ThreadingHTTPServer((host, int(port)), Webhook)
# The handshake is left to the thread of the connection, because a gateway can die in it.
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
print("ready", flush=True)
server.serve_forever()
