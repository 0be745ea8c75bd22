"""The steps that change `backup.destination`."""

import dataclasses

from .. import checks
from . import judge
from .destinations import BucketPrefix, Destination
from .drill import Drill, create_bucket_prefix, create_local_directory
from .s3_store import S3Store


def use_bucket(drill: Drill) -> BucketPrefix:
    """Moves the backups to a bucket unless they are in one, and waits until the status is good there."""
    destination = drill.cluster.destination
    if not isinstance(destination, BucketPrefix):
        destination = create_bucket_prefix(drill.store)
        drill.cluster.move_to(destination)
        drill.directory = judge.expect_claim(drill).directory
    return destination


def change_path(drill: Drill) -> None:
    drill.cluster.move_to(_draw_destination(drill))


def change_endpoint(drill: Drill) -> None:
    """Moves to another store with the same bucket and path. It is empty, or has an outdated copy of the objects."""
    destination = use_bucket(drill)

    store = S3Store().__enter__()
    if drill.random.random() < 0.3:
        store.objects.update(destination.store.objects.copy())
        checks.expect_progress(drill)
        judge.expect_claim(drill)

    drill.cluster.move_to(dataclasses.replace(destination, store=store))


def move_back(drill: Drill) -> None:
    """Returns to a destination that lacks the uploads of the meantime."""
    earlier = drill.cluster.destination
    change_path(drill)
    checks.expect_progress(drill)
    judge.expect_claim(drill)

    drill.cluster.move_to(earlier)


def use_virtual_addressing(drill: Drill) -> None:
    drill.cluster.move_to(dataclasses.replace(create_bucket_prefix(drill.store), is_virtual_hosted=True))


def _draw_destination(drill: Drill) -> Destination:
    return create_local_directory() if drill.flip_coin() else create_bucket_prefix(drill.store)
