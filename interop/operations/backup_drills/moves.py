"""The steps that change `backup.destination`."""

import dataclasses

from .. import checks
from . import judge
from .destinations import BucketPrefix, Destination
from .drill import Drill, create_bucket_prefix, create_local_directory
from .s3_store import S3Store


def change_path(drill: Drill) -> None:
    drill.cluster.move_to(_draw_destination(drill))


def change_endpoint(drill: Drill) -> None:
    """Moves to another store with the same bucket and path. It is empty, or has an outdated copy of the objects."""
    old_store = drill.use_bucket()
    judge.expect_claim(drill)

    store = S3Store().__enter__()
    if drill.random.random() < 0.3:
        store.objects.update(old_store.objects.copy())
        checks.expect_progress(drill)
        judge.expect_claim(drill)

    destination = drill.cluster.destination
    assert isinstance(destination, BucketPrefix)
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
