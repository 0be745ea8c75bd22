"""Distributed locks."""

import time

from ..driver import Json, bean
from ..trial import Trial

LONG_MS = 60_000
SHORT_MS = 1_500


def lock(key: str, lease_ms: int | None = LONG_MS, kind: str = "NACOS_LOCK") -> Json:
    return bean("api.lock.model.LockInstance", key=key, expiredTime=lease_ms, lockType=kind)


def client(trial: Trial) -> None:
    """`LockService`"""
    first = trial.client("LockService")
    second = trial.client("LockService")

    trial.case("free lock")
    first.lock(lock("a"))

    trial.case("the holder locks again")
    first.lock(lock("a"))

    trial.case("contention")
    second.lock(lock("a"))
    second.remoteTryLock(lock("a"))

    trial.case("another key")
    second.remoteTryLock(lock("b"))
    second.remoteReleaseLock(lock("b"))

    trial.case("the same key in another namespace")
    trial.client("LockService", namespace="public").lock(lock("a"))

    trial.case("the holder releases")
    first.unLock(lock("a"))
    second.lock(lock("a"))
    second.unLock(lock("a"))

    trial.case("release of a free lock")
    second.unLock(lock("a"))
    second.unLock(lock("never"))

    trial.case("release by another client")
    first.lock(lock("c"))
    second.unLock(lock("c"))
    second.lock(lock("c"))

    trial.case("before the expiry")
    first.lock(lock("d", SHORT_MS))
    second.lock(lock("d"))
    first.lock(lock("e", SHORT_MS))
    time.sleep(SHORT_MS / 1000 + 0.5)

    trial.case("after the expiry")
    second.lock(lock("d"))
    first.lock(lock("d"))

    trial.case("the former holder releases the next holder's lock")
    first.unLock(lock("d"))

    trial.case("release of an expired lock")
    first.unLock(lock("e"))

    trial.case("default lease")
    first.lock(lock("f", -1))
    second.lock(lock("f"))

    trial.case("lease of zero")
    first.lock(lock("g", 0))
    time.sleep(0.05)
    second.lock(lock("g"))

    trial.case("the holder disconnects")
    first.lock(lock("h"))
    first.shutdown()
    trial.wait_for_stray_events()
    second.lock(lock("h"))

    trial.case("no lease")
    second.lock(lock("i", None))

    trial.case("empty key")
    second.lock(lock(""))

    trial.case("unknown type")
    second.lock(lock("j", kind="OTHER"))
