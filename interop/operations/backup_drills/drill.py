"""The small cluster of a drill, and the state that its steps share."""

import contextlib
import dataclasses
import itertools
from collections.abc import Iterator
from pathlib import Path

from ..cluster import Cluster
from ..history import log
from ..node import Node, has_setting
from ..scenario import Scenario
from .destinations import BucketPrefix, Destination, Directory, LocalDirectory
from .s3_store import S3Store

UPLOAD_INTERVAL_S = 2
VERIFY_SETTING = "backup.verify_interval_minutes"
VERIFY_INTERVAL_S = 60
# The name under which the history has the writes to clones.
CLONE_WORKLOAD = "writes of clones"
UNUSED_ROLES = ["registry", "tx", "saga", "job", "quota", "observe", "metrics", "db"]

_destination_numbers = itertools.count(1)


class LightCluster(Cluster):
    """A cluster without logins, and with only the roles of the drill's workloads.

    Its backups are a day apart, so that a scheduled one cannot hide a fault.
    """

    def __init__(self, binary: str, destination: Destination, *, has_queue: bool) -> None:
        settings: dict[str, object] = {f"{role}.enabled": False for role in UNUSED_ROLES}
        settings |= {"security.strict": False, "config.open": True, "mq.open": True, "tx.register": False, "mq.enabled": has_queue}
        settings |= {"backup.destination": str(destination), "backup.upload_interval_seconds": UPLOAD_INTERVAL_S}
        if has_setting(binary, VERIFY_SETTING):
            settings[VERIFY_SETTING] = VERIFY_INTERVAL_S // 60

        super().__init__(binary, settings)
        self.destination = destination
        self._is_idle = False

    def client_addresses(self) -> list[str]:
        return [] if self._is_idle else super().client_addresses()

    @contextlib.contextmanager
    def idle(self) -> Iterator[None]:
        """Keeps the clients from starting requests."""
        log("the clients pause")
        self._is_idle = True
        yield
        self._is_idle = False

    def move_to(self, destination: Destination) -> None:
        """Changes `backup.destination` with a rolling restart."""
        log(f"the new destination is {destination}")
        self.destination = destination
        self.change_settings({"backup.destination": str(destination)})

        for node in self.members:
            node.shut_down()
            node.spawn().expect_ready()

    def create_copy(self) -> Node:
        """Creates a node for a restore, which makes no backups of its own."""
        copy = self.create_node({})
        copy.settings = {key: value for key, value in copy.settings.items() if not key.startswith("backup.")}
        return copy


@dataclasses.dataclass
class Drill(Scenario):
    cluster: LightCluster
    store: S3Store
    # The directory that the status has named after the previous step.
    directory: Directory = dataclasses.field(kw_only=True)
    # Whether a step has damaged a file. A list of restorable periods does not read the files.
    has_damage: bool = False


def create_local_directory() -> LocalDirectory:
    path = Path(f"backups{next(_destination_numbers)}").absolute()
    path.mkdir()
    return LocalDirectory(path)


def create_bucket_prefix(store: S3Store) -> BucketPrefix:
    return BucketPrefix(store, f"diwan{next(_destination_numbers)}")
