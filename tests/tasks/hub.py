"""A stand-in for the Hugging Face hub on this machine, for the real client libraries."""

import json
import re
from contextlib import contextmanager
from hashlib import sha1
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import unquote, urlsplit

from huggingface_hub import constants

ROUTE = re.compile(
    r"/(?:api/)?(?:models/|datasets/)?(.+?)(?:/(revision|tree|resolve)/([^/]+)/?(.*))?"
)


def sha(value):
    return sha1(value if isinstance(value, bytes) else str(value).encode()).hexdigest()


class Hub(BaseHTTPRequestHandler):
    """Serves the folders <root>/<name>/<revision>."""

    def do_GET(self):
        self.server.requests.append(f"{self.command} {self.path}")
        name, verb, revision, file = ROUTE.fullmatch(unquote(urlsplit(self.path).path)).groups()
        if name.startswith("status/"):
            return self.reply(int(name.removeprefix("status/")), {}, {})
        home = self.server.root / name
        found = [each for each in home.glob("*") if (revision or "main") in (each.name, sha(each))]
        if not found:
            code = "RevisionNotFound" if home.exists() else "RepoNotFound"
            return self.reply(404, {}, {"X-Error-Code": code})
        files = {str(each.relative_to(found[0])): each for each in found[0].rglob("*.*")}
        if verb == "tree":
            listed = [
                {"type": "file", "path": path, "size": len(body), "oid": sha(body)}
                for path, each in files.items()
                for body in [each.read_bytes()]
                if path.startswith(file)
            ]
            folders = {each["path"].rpartition("/")[0] for each in listed} - {"", file}
            listed += [{"type": "directory", "path": path, "oid": sha(path)} for path in folders]
            return self.reply(200, listed, {})
        if verb != "resolve":
            return self.reply(200, {"id": name, "sha": sha(found[0])}, {})
        if "gated" in name and self.headers["Authorization"] != "Bearer made-up":
            return self.reply(401, {}, {"X-Error-Code": "GatedRepo"})
        if file not in files:
            missing = {"X-Error-Code": "EntryNotFound", "X-Repo-Commit": sha(found[0])}
            return self.reply(404, {}, missing)
        body = files[file].read_bytes()
        return self.reply(200, body, {"ETag": sha(body), "X-Repo-Commit": sha(found[0])})

    def do_HEAD(self):
        self.do_GET()

    def log_message(self, *args):
        pass

    def reply(self, status, body, headers):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for header in (headers | {"Content-Length": len(body)}).items():
            self.send_header(*header)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)


@contextmanager
def serving(folder, monkeypatch):
    """Yield a server with its `root`, its `address` and the `requests` that it has had."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Hub) as server:
        server.root, server.requests = folder / "hub", []
        server.address = address = f"http://127.0.0.1:{server.server_port}"
        template = constants.HUGGINGFACE_CO_URL_TEMPLATE.replace(constants.ENDPOINT, address)
        monkeypatch.setattr(constants, "ENDPOINT", address)
        monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)
        monkeypatch.setattr(constants, "HF_HUB_CACHE", str(folder / "cache"))
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
        monkeypatch.setattr(constants, "HF_HUB_ETAG_TIMEOUT", constants.DEFAULT_ETAG_TIMEOUT)
        monkeypatch.setenv("HF_TOKEN", "nobody")
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
