"""The values of `backup.destination`, with direct access to their files."""

import abc
import contextlib
import dataclasses
import subprocess
from pathlib import Path

from namespaces import ROUTER_IP

from .s3_store import BUCKET, REGIONAL_HOST, S3Store


class Destination(abc.ABC):
    """The names of files are relative to the destination."""

    @property
    @abc.abstractmethod
    def location(self) -> str:
        """The path, or the URL without its options."""

    @property
    def options(self) -> str:
        return ""

    @abc.abstractmethod
    def names(self) -> list[str]: ...

    @abc.abstractmethod
    def read(self, name: str) -> bytes | None: ...

    @abc.abstractmethod
    def write(self, name: str, content: bytes) -> None: ...

    @abc.abstractmethod
    def delete(self, name: str) -> None: ...

    def empty(self) -> None:
        for name in self.names():
            self.delete(name)

    def __str__(self) -> str:
        return self.location + self.options


@dataclasses.dataclass(frozen=True)
class LocalDirectory(Destination):
    """A directory that all nodes mount."""

    path: Path

    @property
    def location(self) -> str:
        return str(self.path)

    def names(self) -> list[str]:
        return sorted(str(path.relative_to(self.path)) for path in self.path.glob("**/*") if path.is_file())

    def read(self, name: str) -> bytes | None:
        with contextlib.suppress(FileNotFoundError):
            return (self.path / name).read_bytes()
        return None

    def write(self, name: str, content: bytes) -> None:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_bytes(content)

    def delete(self, name: str) -> None:
        (self.path / name).unlink(missing_ok=True)

    def empty(self) -> None:
        # A file that a node creates meanwhile remains, with its directories.
        subprocess.run(["rm", "-rf", *self.path.iterdir()], check=False)


@dataclasses.dataclass(frozen=True)
class BucketPrefix(Destination):
    store: S3Store
    prefix: str
    is_virtual_hosted: bool = False

    @property
    def location(self) -> str:
        return f"s3://{BUCKET}/{self.prefix}"

    @property
    def options(self) -> str:
        if self.is_virtual_hosted:
            return f"?endpoint=http://{REGIONAL_HOST}:{self.store.server_port}&addressing=virtual"
        return f"?endpoint=http://{ROUTER_IP}:{self.store.server_port}"

    def names(self) -> list[str]:
        return sorted(key.removeprefix(f"{self.prefix}/") for key in self.store.objects.copy() if key.startswith(f"{self.prefix}/"))

    def read(self, name: str) -> bytes | None:
        return self.store.objects.get(f"{self.prefix}/{name}")

    def write(self, name: str, content: bytes) -> None:
        with self.store.lock:
            self.store.objects[f"{self.prefix}/{name}"] = content

    def delete(self, name: str) -> None:
        with self.store.lock:
            self.store.objects.pop(f"{self.prefix}/{name}", None)


@dataclasses.dataclass(frozen=True)
class Directory:
    """The directory of one history in a destination."""

    destination: Destination
    name: str

    @property
    def location(self) -> str:
        return f"{self.destination.location}/{self.name}"

    def names(self) -> list[str]:
        """Returns the names of its files, relative to the destination."""
        return [name for name in self.destination.names() if name.startswith(f"{self.name}/")]

    def __str__(self) -> str:
        return self.location + self.destination.options


def resolve_store_names() -> None:
    """Makes the store's host names resolve. The new hosts file is visible only in this mount namespace."""
    hosts = Path("hosts")
    hosts.write_text(f"127.0.0.1 localhost\n{ROUTER_IP} {REGIONAL_HOST} {BUCKET}.{REGIONAL_HOST}\n")
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
