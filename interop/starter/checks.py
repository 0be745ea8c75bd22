"""The starter's JAR, and the assertions and the load that both checks use."""

from pathlib import Path

from rollout import expect, passed, repeating

__all__ = ["ALICE", "MARK", "STARTER_JAR", "expect", "passed", "repeating"]

STARTER_JAR = Path(__file__).resolve().parents[2] / "clients/java/starter/target/diwan-spring-boot-starter.jar"
MARK = "x-diwan-lane"
# The header that enters the lane.
ALICE = {"x-user": "alice"}
