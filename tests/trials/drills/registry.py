"""What the shop does with a schema registry besides serializing, and the facts that it reads from one."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.trials.drills.programs import PATIENCE_S, DrillError, wait_for


class Registry:
    def __init__(self, url):
        self.url = url

    def register(self, subject, text):
        return self._ask("POST", f"/subjects/{subject}/versions", {"schema": text})["id"]

    def delete(self, subject, version):
        self._ask("DELETE", f"/subjects/{subject}/versions/{version}")

    def set_level(self, subject, level):
        """Without a subject, this sets the default."""
        self._ask("PUT", _config_of(subject), {"compatibility": level})

    def facts(self, expected):
        """Return all live versions, and the answer for each of the expected schema ids and levels."""
        facts = {
            ("version", each["subject"], each["id"]): each["version"] for each in self._ask("GET", "/schemas")
        }
        for fact, value in expected.items():
            if fact[0] == "schema" and (found := self._ask("GET", f"/schemas/ids/{fact[1]}")):
                facts[fact] = value if _bare(found["schema"]) == _bare(value) else found["schema"]
            if fact[0] == "level" and (found := self._ask("GET", _config_of(fact[1]))):
                facts[fact] = found["compatibilityLevel"]
        return facts

    def version_of(self, subject, text):
        return self._ask("POST", f"/subjects/{subject}", {"schema": text})["version"]

    def _ask(self, method, path, body=None):
        """Return None if a GET or a repeated DELETE finds nothing."""
        content = body and json.dumps(body).encode()
        request = Request(self.url + path, content, {"content-type": "application/json"}, method=method)
        status, answer = wait_for(lambda: _send(request), f"the registry to answer {method} {path}", 0.5)
        if status == 200:
            return answer
        if status != 404 or method not in ("GET", "DELETE"):
            raise DrillError(f"the registry refuses {method} {path}: {answer}")
        return None


def _send(request):
    """Return the status and the body, or None if the registry asks for another try."""
    try:
        with urlopen(request, timeout=PATIENCE_S) as answer:
            return answer.status, json.load(answer)
    except HTTPError as error:
        with error:
            return None if error.code == 503 else (error.code, error.read())


def _config_of(subject):
    return f"/config/{subject}" if subject else "/config"


def _bare(schema):
    """A registry may write {"type": "long"} as "long"."""
    parsed = json.loads(schema)
    return parsed["type"] if isinstance(parsed, dict) and len(parsed) == 1 else parsed
