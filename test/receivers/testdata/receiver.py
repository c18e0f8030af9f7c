"""A webhook receiver on Python's http.server. Usage: receiver.py HOST:PORT MODE

MODE is one of:
  threaded      one thread for each connection
  single        one connection at a time
  answer-first  like threaded, but sends 200 before it reads the body

The server speaks HTTP/1.0, the default of http.server, so it never sends 100 Continue.
It writes one line of JSON to standard output for each request.
"""

import hashlib
import json
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

address, mode = sys.argv[1:]


def log_entry(**entry):
    os.write(1, (json.dumps(entry) + "\n").encode())  # a single write, so that threads do not mix lines


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if mode == "answer-first":
            self.send_status(200)
            self.read_body()
        else:
            self.send_status(200 if self.read_body() else 400)

    def read_body(self):
        """Reads and logs the body, and reports whether it was complete."""
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            self.log_error("received %d of %d bytes", len(body), length)
            return False
        log_entry(
            path=self.path,
            proto=self.request_version,
            status=200,
            sha256=hashlib.sha256(body).hexdigest(),
            user_agent=self.headers.get("User-Agent", ""),
        )
        return True

    def send_status(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def handle(self):
        try:
            super().handle()
        except Exception as error:
            self.log_error("%r", error)

    def log_request(self, *args):
        pass  # read_body logs the request

    def log_error(self, template, *args):
        log_entry(path=getattr(self, "path", ""), error=template % args)


host, port = address.split(":")
server = {"threaded": ThreadingHTTPServer, "single": HTTPServer, "answer-first": ThreadingHTTPServer}[mode]
server((host, int(port)), Handler).serve_forever()
