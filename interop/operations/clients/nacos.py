"""A client of Nacos' HTTP API for configurations and naming."""

import hashlib
from typing import Any
from urllib.parse import urlencode

from namespaces import ROUTER_IP
from testkit import http_request

from . import REQUEST_TIMEOUT_S

PORT = 8848
USER = "app"
PASSWORD = "the-password-of-the-clients"
GROUP = "DEFAULT_GROUP"
LONG_POLL_TIMEOUT_S = 10
# Hashing the password is slow in an unoptimised build.
LOGIN_TIMEOUT_S = 5 * REQUEST_TIMEOUT_S


class NotFoundError(OSError):
    pass


class NacosClient:
    """Uses one access token on all nodes, for the whole run."""

    def __init__(self) -> None:
        self._token = ""

    def log_in(self, ip: str) -> None:
        self._token = self._request(ip, "POST", "auth/login", {"username": USER, "password": PASSWORD}, LOGIN_TIMEOUT_S)["accessToken"]

    def publish(self, ip: str, key: str, content: str) -> None:
        response = self._request(ip, "POST", "cs/configs", {"dataId": key, "group": GROUP, "content": content})
        if response is not True:
            raise OSError(f"publishing {key} returned {response}")

    def read(self, ip: str, key: str) -> str | None:
        try:
            return str(self._request(ip, "GET", "cs/configs", {"dataId": key, "group": GROUP}))
        except NotFoundError:
            return None

    def wait_for_change(self, ip: str, key: str, content: str) -> bool:
        form = {"Listening-Configs": f"{key}\x02{GROUP}\x02{hashlib.md5(content.encode()).hexdigest()}\x01"}
        return bool(self._request(ip, "POST", "cs/configs/listener", form, LONG_POLL_TIMEOUT_S + REQUEST_TIMEOUT_S))

    def register(self, ip: str, service: str, port: int, *, ephemeral: bool) -> None:
        self._request(ip, "POST", "ns/instance", {"serviceName": service, "ip": ROUTER_IP, "port": port, "ephemeral": str(ephemeral).lower()})

    def deregister_persistent(self, ip: str, service: str, port: int) -> None:
        self._request(ip, "DELETE", "ns/instance", {"serviceName": service, "ip": ROUTER_IP, "port": port, "ephemeral": "false"})

    def instances(self, ip: str, service: str) -> list[dict[str, Any]]:
        return self._request(ip, "GET", "ns/instance/list", {"serviceName": service})["hosts"]

    def coordinators(self, ip: str) -> list[str]:
        """Returns the addresses of the transaction coordinators that Seata's clients find through a node."""
        return [instance["ip"] for instance in self.instances(ip, "SEATA_GROUP@@seata-server") if instance["healthy"]]

    def _request(self, ip: str, method: str, route: str, parameters: dict[str, Any], timeout_s: float = REQUEST_TIMEOUT_S) -> Any:
        headers = {"content-type": "application/x-www-form-urlencoded", "Long-Pulling-Timeout": str(LONG_POLL_TIMEOUT_S * 1000)}
        form = urlencode(parameters | ({"accessToken": self._token} if self._token else {}))

        if method == "POST":
            status, response = http_request(f"{ip}:{PORT}", method, f"/nacos/v1/{route}", form, headers, timeout_s)
        else:
            status, response = http_request(f"{ip}:{PORT}", method, f"/nacos/v1/{route}?{form}", timeout_s=timeout_s)

        if status != 200:
            error = NotFoundError if status == 404 else OSError
            raise error(f"{ip}: {method} {route}: status {status}: {response}")
        return response
