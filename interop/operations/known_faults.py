"""Faults of earlier releases that the test must find, which shows that its checks can fail.

Each row names its steps, so that it stays valid when the tables of failures and actions grow.
"""

from typing import NamedTuple

from .invariants import Invariant


class KnownFault(NamedTuple):
    seed: int
    steps: str
    invariant: Invariant
    description: str


# The faults of release cb9f411f.
KNOWN_FAULTS = [
    KnownFault(813, "lost-segment+replace", Invariant.DURABILITY, "A segment that only the leader lacks is lost on all new members."),
    KnownFault(864, "corrupt-segment+backup", Invariant.BACKUP, "A backup with a corrupt segment verifies."),
    KnownFault(450, "corrupt-segment+add", Invariant.COMMAND, "One flipped bit on the leader blocks new members."),
    KnownFault(1082, "kill+short-retention", Invariant.DURABILITY, "One node with a short retention time deletes messages on all nodes."),
    KnownFault(256, "kill+other-settings", Invariant.SETTINGS, "A different cluster-wide setting is not reported."),
    KnownFault(925, "kill+old-members-return", Invariant.ONE_SIDE, "After a forced recovery, the old members form a second cluster."),
    KnownFault(238, "kill-all+remove", Invariant.FENCING, "A removed node keeps serving."),
    KnownFault(15, "partition+old-members-return", Invariant.FENCING, "A node that is cut off keeps its clients."),
    KnownFault(237, "kill+add", Invariant.ORDER, "A change of members moves ordered messages to other queues."),
    KnownFault(25, "hung-disk+restore", Invariant.STATUS, "A hung disk is not reported."),
    KnownFault(402, "kill+recover", Invariant.COMMAND, "Straight after the failure, a recovery omits groups and still succeeds."),
    KnownFault(7, "restore-with-shared-bucket", Invariant.DURABILITY, "A restored copy deletes the objects of the running cluster."),
    KnownFault(10, "kill-majority+remove", Invariant.DISCOVERY, "A node that restarts without a majority does not serve Nacos clients."),
]

# The faults of release 95008b73 that the backup drills find.
KNOWN_BACKUP_FAULTS = [
    KnownFault(3, "change-endpoint", Invariant.RESTORE, "Another store with the same bucket gets uploads, but no backup."),
    KnownFault(3, "revert", Invariant.RESTORE, "After a disk has been reverted, a restore mixes two histories."),
    KnownFault(3, "clone", Invariant.RESTORE, "A clone writes to the directory of its original."),
    KnownFault(3, "takeover", Invariant.RESTORE, "After a takeover, the status names the directory of the lost site."),
    KnownFault(3, "corrupt-upload", Invariant.RESTORE, "The status stays good with a corrupt upload."),
    KnownFault(3, "empty", Invariant.RESTORE, "The status stays good with an empty destination."),
    KnownFault(3, "throttled-restore", Invariant.RESTORE, "A restore fails if the store rejects requests for a few seconds."),
    KnownFault(3, "object-lock", Invariant.DESTINATION, "A bucket with Object Lock rejects all backups."),
    KnownFault(3, "virtual-addressing", Invariant.DESTINATION, "With virtual addressing, the URL's bucket is ignored."),
]
