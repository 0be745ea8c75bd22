"""Backs up to a bucket of MinIO with Object Lock, and restores from it. Arguments: the binaries of Diwan and MinIO."""

import base64
import hashlib
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from testkit import Node, Server, eventually, eventually_equal, free_ports, http_request

USER = "diwan"
PASSWORD = "secret-of-tests"
ITEMS = "/config/v1/items/public/DEFAULT_GROUP"
# Together they need a multipart upload.
LARGE_ITEMS = 12
RETENTION = """<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>
<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"""


def create_locked_bucket(url: str) -> None:
    curl = ["curl", "-sSf", "-X", "PUT", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{USER}:{PASSWORD}"]
    for target, body in [(url, ""), (f"{url}?object-lock=", RETENTION)]:
        headers = {
            "x-amz-bucket-object-lock-enabled": "true",
            "x-amz-content-sha256": hashlib.sha256(body.encode()).hexdigest(),
            "content-md5": base64.b64encode(hashlib.md5(body.encode()).digest()).decode(),
        }
        options = [option for name, value in headers.items() for option in ("-H", f"{name}: {value}")]
        subprocess.run([*curl, *options, "--data-binary", body, target], check=True)


def write_credentials(path: Path, password: str) -> None:
    path.write_text(f"[default]\naws_access_key_id = {USER}\naws_secret_access_key = {password}\n")


def check_backups(diwan: str, root: Path, endpoint: str) -> None:
    credentials = root / "credentials"
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    environment["AWS_SHARED_CREDENTIALS_FILE"] = str(credentials)
    destination = f"s3://backups/diwan?endpoint={endpoint}"

    def run_json(*arguments: str) -> Any:
        return json.loads(subprocess.check_output([diwan, *arguments, "--json"], env=environment))

    write_credentials(credentials, "expired")
    settings = f'backup = {{ destination = "{destination}", upload_interval_seconds = 1 }}'
    with Node(diwan, root / "node", settings, roles=["config"], env=environment).start() as node:
        eventually("a rejected request", lambda: "403" in str(node.get("/cluster").get("backup_problems")))
        for number in range(LARGE_ITEMS):
            node.call("PUT", f"{ITEMS}/large-{number}", {"content": os.urandom(450_000).hex()})

        write_credentials(credentials, PASSWORD)
        eventually("a verification", lambda: node.get("/cluster").get("backup_verified_ms"))
        node.call("PUT", f"{ITEMS}/last", {"content": "uploaded"})
        last_index = node.get("/raft/config")["committed"]
        eventually("the upload", lambda: node.get("/meta/diwan.backup.uploads")["indexes"]["config"] >= last_index)
        eventually_equal("the problems", lambda: node.get("/cluster")["backup_problems"], [])
        directory = node.get("/cluster")["backup_directory"]

    [listed] = run_json("backup", "--list", destination)["directories"]
    assert listed["location"] == directory and listed["periods"], listed
    assert run_json("backup", "--verify", destination, "--until", "latest")["bytes"] > 8 << 20

    copy = Node(diwan, root / "copy", roles=["config"])
    run_json("restore", f"{directory}?endpoint={endpoint}", "--until", "latest", "--data", str(copy.data), "--node", copy.address)
    with copy.start():
        assert copy.get(f"{ITEMS}/last")["live"]["content"] == "uploaded"


def main(diwan: str, minio: str) -> None:
    address, console = (f"127.0.0.1:{port}" for port in free_ports(2))
    variables = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_UPDATE": "off"}

    with tempfile.TemporaryDirectory() as root:
        command = [minio, "server", f"{root}/minio", "--address", address, "--console-address", console, "--certs-dir", f"{root}/certs"]
        server = Server("MinIO", command, env=os.environ | variables, ready=lambda: http_request(address, "GET", "/minio/health/cluster")[0] == 200)
        with server.start():
            create_locked_bucket(f"http://{address}/backups")
            check_backups(diwan, Path(root), f"http://{address}")


if __name__ == "__main__":
    main(*sys.argv[1:])
