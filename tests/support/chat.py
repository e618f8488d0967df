"""A chat webhook on 127.0.0.1 that, like Mattermost, accepts only JSON."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer


@contextmanager
def chat() -> Iterator[tuple[str, list[str]]]:
    """Run the webhook, and yield its URL and the list of received messages."""
    messages: list[str] = []

    class Webhook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            is_json = self.headers["Content-Type"] == "application/json"
            if is_json:
                messages.append(json.loads(body)["text"])
            self.send_response(200 if is_json else 400)
            self.end_headers()

        def log_message(self, *args: object) -> None:
            """Suppress request logging."""

    with HTTPServer(("127.0.0.1", 0), Webhook) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/hook", messages
        finally:
            server.shutdown()
