"""The REST API as scripts use it: urllib, JSON, a login or an API key."""
import base64
import http.client
import json
import ssl
import urllib.parse


class Answer:
    def __init__(self, response):
        self.status = response.status
        self.headers = response.headers
        self.bytes = response.read()

    @property
    def text(self):
        return self.bytes.decode()

    @property
    def json(self):
        return json.loads(self.bytes)

    @property
    def code(self):
        return self.json["code"]


def quoted(part):
    """As it stands in a path: "/a/b" is %2Fa%2Fb."""
    return urllib.parse.quote(part, safe="")


class Api:
    """api.get("/clients", limit=10), api.post("/publish", {...}); paths below /api/v5."""

    def __init__(self, broker, authorization=None, *, tls=None, base="/api/v5", timeout=60):
        self.port = broker.api_port("https" if tls else "http")
        self.tls = tls
        self.base = base
        self.timeout = timeout
        self.authorization = authorization

    def request(self, method, path, body=None, headers=None, **query):
        context = ssl.create_default_context(cafile=self.tls) if self.tls else None
        connection = (http.client.HTTPSConnection("localhost", self.port, timeout=self.timeout, context=context) if self.tls
                      else http.client.HTTPConnection("127.0.0.1", self.port, timeout=self.timeout))
        sent = dict(headers or {})
        if self.authorization:
            sent.setdefault("Authorization", self.authorization)
        if body is not None and not isinstance(body, (str, bytes)):
            body = json.dumps(body)
            sent.setdefault("Content-Type", "application/json")
        url = self.base + path
        if query:
            url += "?" + urllib.parse.urlencode(query, doseq=True)
        try:
            connection.request(method, url, body, sent)
            return Answer(connection.getresponse())
        finally:
            connection.close()

    def get(self, path, **query):
        return self.request("GET", path, **query)

    def post(self, path, body=None, **query):
        return self.request("POST", path, body, **query)

    def put(self, path, body=None, **query):
        return self.request("PUT", path, body, **query)

    def delete(self, path, **query):
        return self.request("DELETE", path, **query)

    def login(self, username="admin", password="public"):
        answer = self.post("/login", {"username": username, "password": password})
        assert answer.status == 200, answer.text
        self.authorization = "Bearer " + answer.json["token"]
        return self


def basic(key, secret):
    return "Basic " + base64.b64encode(f"{key}:{secret}".encode()).decode()
