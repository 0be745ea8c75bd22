"""The settings of the servers and of the proxies that a seed draws."""

import math
from dataclasses import dataclass
from random import Random

from db_operations.servers import MYSQL_PROGRAMS

IS_MYSQL = bool(MYSQL_PROGRAMS)
ISOLATION = "transaction_isolation" if IS_MYSQL else "tx_isolation"
ROLLBACK_ON_TIMEOUT = "innodb_rollback_on_timeout"
FRACTION_MODE = "TIME_TRUNCATE_FRACTIONAL" if IS_MYSQL else "TIME_ROUND_FRACTIONAL"

Settings = dict[str, str | int]

# The values of each variable. The first one applies unless the seed draws another.
VARIABLES: dict[str, list[str | int]] = {
    "autocommit": [1, 0],
    "completion_type": ["NO_CHAIN", "CHAIN", "RELEASE"],
    "auto_increment_increment": [1, 2, 3, 7, 10],
    "auto_increment_offset": [1, 2],
    "sql_select_limit": [2**64 - 1, 3, 1000],
    "sql_auto_is_null": [0, 1],
    "div_precision_increment": [4, 0, 9],
    ROLLBACK_ON_TIMEOUT: ["OFF", "ON"],
    "sql_mode": [
        "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION",
        "",
        "TRADITIONAL",
        "ANSI",
        "ANSI_QUOTES,STRICT_ALL_TABLES",
        "NO_BACKSLASH_ESCAPES,PIPES_AS_CONCAT",
        "NO_AUTO_VALUE_ON_ZERO,NO_UNSIGNED_SUBTRACTION,HIGH_NOT_PRECEDENCE",
        f"STRICT_TRANS_TABLES,{FRACTION_MODE}",
    ],
    "time_zone": ["+00:00", "+08:00", "-03:30"],
    ISOLATION: ["REPEATABLE-READ", "READ-COMMITTED", "SERIALIZABLE"],
    "sql_safe_updates": [0, 1],
    "group_concat_max_len": [1024, 20, 1048576],
    "explicit_defaults_for_timestamp": [1, 0],
    "default_week_format": [0, 3],
    "lc_time_names": ["en_US", "de_DE"],
    "foreign_key_checks": [1, 0],
    "max_allowed_packet": [64 << 20, 4 << 20],
    "binlog_format": ["ROW", "MIXED"],
    "log_bin": ["ON", "OFF"],
    "performance_schema": ["ON", "OFF"],
    "init_connect": ["", "SET NAMES utf8mb4", "SET autocommit = 0"],
    "wait_timeout": [28800, 180],
}
if IS_MYSQL:
    VARIABLES |= {"sql_require_primary_key": [0, 1], "sql_generate_invisible_primary_key": [0, 1], "gtid_mode": ["OFF", "ON"]}
else:
    VARIABLES |= {"innodb_force_primary_key": [0, 1], "innodb_snapshot_isolation": [0, 1], "gtid_strict_mode": [0, 1]}

# A change of these variables needs a restart.
STATIC = {ROLLBACK_ON_TIMEOUT, "log_bin", "performance_schema", "gtid_mode"}
# The proxy gives all its connections one value of these variables, so a difference must not change any result.
CORRECTED = {
    "autocommit",
    "completion_type",
    "auto_increment_increment",
    "auto_increment_offset",
    "sql_select_limit",
    "sql_auto_is_null",
    "div_precision_increment",
}
# These variables have no effect that a client of the proxy may see.
INVISIBLE = {"binlog_format", "log_bin", "performance_schema", "init_connect", "wait_timeout", "gtid_mode", "gtid_strict_mode"}

# Starting points that resemble managed databases and clusters. Variables that a server lacks are left out.
PRESETS: dict[str, Settings] = {
    "stock": {},
    "Amazon RDS": {"sql_mode": "NO_ENGINE_SUBSTITUTION", "binlog_format": "MIXED", "performance_schema": "OFF"},
    "Alibaba Cloud RDS": {"sql_mode": "", ISOLATION: "READ-COMMITTED", "time_zone": "+08:00", "gtid_mode": "ON", "performance_schema": "OFF"},
    "Azure": {"sql_generate_invisible_primary_key": 1, "wait_timeout": 180},
    "DigitalOcean": {"sql_require_primary_key": 1, "sql_mode": "ANSI,STRICT_ALL_TABLES", "gtid_mode": "ON"},
    "Group Replication": {"auto_increment_increment": 7, ISOLATION: "READ-COMMITTED", "gtid_mode": "ON"},
}


@dataclass
class Draw:
    preset: str
    shards: list[Settings]
    pool_size: int
    transaction_type: str

    @property
    def differences(self) -> set[str]:
        """The variables in which the shards differ."""
        return {name for name in VARIABLES if self.shards[0][name] != self.shards[1][name]}

    @property
    def uncorrected(self) -> set[str]:
        """The differences that the proxy must report. With any of them, results may differ from one database."""
        return self.differences - CORRECTED - INVISIBLE

    @property
    def hides_lock_waits(self) -> bool:
        """Whether a shard is MySQL without the Performance Schema, whose table of lock waits is then empty."""
        return IS_MYSQL and any(shard["performance_schema"] == "OFF" for shard in self.shards)

    @property
    def plain(self) -> Settings:
        """The settings of the plain database."""
        increment = math.lcm(*(int(shard["auto_increment_increment"]) for shard in self.shards))
        return self.shards[0] | {"auto_increment_increment": increment}

    def __str__(self) -> str:
        words = [self.preset, self.transaction_type, f"maxPoolSize={self.pool_size}"]
        for name, values in VARIABLES.items():
            drawn = list(dict.fromkeys(shard[name] for shard in self.shards))
            if drawn != values[:1]:
                words.append(f"{name}={' / '.join(map(repr, drawn))}")
        return ", ".join(words)


def draw(seed: int) -> Draw:
    random = Random(seed)
    preset = random.choice(list(PRESETS))
    first: Settings = {}
    for name, values in VARIABLES.items():
        first[name] = random.choice(values[1:]) if random.random() < 0.25 else PRESETS[preset].get(name, values[0])

    varied = [name for name in sorted(CORRECTED | INVISIBLE) if name in VARIABLES and random.random() < 0.2]
    if random.random() < 0.3:
        varied += random.sample(sorted(VARIABLES.keys() - CORRECTED - INVISIBLE), 2)
    second = first | {name: random.choice([value for value in VARIABLES[name] if value != first[name]]) for name in varied}

    # MySQL's manual defines no sequence for an offset above the increment.
    for shard in (first, second):
        shard["auto_increment_offset"] = min(int(shard["auto_increment_offset"]), int(shard["auto_increment_increment"]))
    return Draw(preset, [first, second], random.randint(2, 4), random.choice(["XA", "XA", "LOCAL"]))
