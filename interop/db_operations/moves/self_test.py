"""Shows that the judge can fail, by damaging the tables of a finished move."""

from collections.abc import Callable

from .move import Move
from .tables import IDLE_OWNER, MARKER, SPECIMEN, TABLE_BY_NAME
from .workload import Outcome

# A column of the first specimen, a value that is almost the stored one, and the stored one.
NEAR_MISSES = [
    ("a_float", "1.0000002e0", "1.0000001e0"),
    ("a_varchar", "' '", "''"),
    ("a_latin1", "'DÉJÀ '", "'déjà '"),
    ("a_varbinary", "NULL", "''"),
    ("a_precise_time", "'-838:59:58.999999'", "'-838:59:59'"),
    ("an_invisible", "5", "1"),
]


def require_failure(damage: str, check: Callable[[], object]) -> None:
    try:
        check()
    except AssertionError:
        return
    raise AssertionError(f"WRONG: the judge has not noticed {damage}")


def check_judge(move: Move) -> None:
    specimen = move.active.nodes(TABLE_BY_NAME[SPECIMEN.name])[0]
    update = f"UPDATE {specimen.table} SET {{}} = {{}} WHERE id = 0 AND slot = -128 AND owner = {IDLE_OWNER}"
    damages = [(specimen, update.format(column, wrong), update.format(column, right)) for column, wrong, right in NEAR_MISSES]

    first, *others = move.active.nodes(MARKER)
    damages.append((first, f"DELETE FROM {first.table} WHERE id = 996", f"INSERT INTO {first.table} VALUES (996)"))
    damages += [(node, f"INSERT INTO {node.table} VALUES (996)", f"DELETE FROM {node.table} WHERE id = 996") for node in others[:1]]

    for node, damage, repair in damages:
        node.source.client()(damage)
        require_failure(damage, move.compare)
        node.source.client()(repair)
    move.compare()

    history = move.workload.history
    repeated = history.start()
    repeated.keys = next(transaction.keys for transaction in move.judge.replayed if transaction.keys)
    repeated.outcome = Outcome.COMMITTED
    history.commit_order.append(repeated)
    require_failure("a repeated key", move.compare)
    print(f"  the judge has noticed {len(damages)} damaged rows and a repeated key")
