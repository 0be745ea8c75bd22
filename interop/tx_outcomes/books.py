"""Reads the outcome of transfers from the databases, and changes them by hand. Nothing here depends on the coordinator."""

from .database import DATABASES, Database, Sql
from .plan import Leg, Mode

OPENING_BALANCE = 100_000
OUTSIDE_AMOUNT = 7
# Seata marks a branch that was rolled back before it had an undo log with another status.
_UNDO_LOG_NORMAL = 0


class Books:
    def __init__(self, database: Database) -> None:
        self._database = database

    def open_accounts(self, legs: list[Leg]) -> None:
        with self._database.transaction() as sql:
            for database, account in {(leg.database, leg.account) for leg in legs}:
                sql(f"INSERT INTO {database}.account VALUES (%s, %s, '')", account, OPENING_BALANCE)

    def is_booked(self, leg: Leg) -> bool:
        return self._value(leg, "SELECT 1 FROM entry WHERE transfer = %s", leg.transfer) is not None

    def is_dirty(self, leg: Leg) -> bool:
        """Returns whether the leg is booked and its row has been changed since."""
        changed_by = "SELECT changed_by FROM account JOIN entry ON account = name WHERE transfer = %s"
        return self._value(leg, changed_by, leg.transfer) not in (None, leg.transfer)

    def reservation(self, leg: Leg) -> object:
        return self._value(leg, "SELECT state FROM reservation WHERE transfer = %s", leg.transfer)

    def first_called_instance(self, leg: Leg) -> object:
        return self._value(leg, "SELECT instance FROM phase_two_call WHERE transfer = %s ORDER BY id", leg.transfer)

    def has_undo_log(self, leg: Leg, xid: str) -> bool:
        return self._value(leg, f"SELECT 1 FROM undo_log WHERE xid = %s AND log_status = {_UNDO_LOG_NORMAL}", xid) is not None

    def prepared_branches(self, xid: str) -> list[str]:
        with self._database.transaction() as sql:
            names = [data.decode() if isinstance(data, bytes) else data for *_, data in sql("XA RECOVER")]
        return [name.removeprefix(f"{xid}-") for name in names if name.startswith(f"{xid}-")]

    def wrong_balances(self, accounts: set[str]) -> list[str]:
        """Returns the accounts whose balance is not the sum of their entries."""
        select = "SELECT name, balance, (SELECT COALESCE(SUM(amount), 0) FROM {0}.entry WHERE account = name) FROM {0}.account"
        with self._database.transaction() as sql:
            return [
                f"{database}.{name} has {balance} instead of {OPENING_BALANCE + booked}"
                for database in DATABASES
                for name, balance, booked in sql(select.format(database))
                if name in accounts and balance != OPENING_BALANCE + booked
            ]

    def change_from_outside(self, leg: Leg) -> None:
        with self._database.transaction(leg.database) as sql:
            _book(sql, _outside_name(leg), leg.account, OUTSIDE_AMOUNT)

    def revert_outside_change(self, leg: Leg) -> None:
        """Restores the row as the leg has left it, unless a rival has changed it again."""
        with self._database.transaction(leg.database) as sql:
            if sql("SELECT 1 FROM account WHERE name = %s AND changed_by = %s FOR UPDATE", leg.account, _outside_name(leg)):
                _unbook(sql, _outside_name(leg))
                sql("UPDATE account SET changed_by = %s WHERE name = %s", leg.transfer, leg.account)

    def obstruct_phase_two(self, leg: Leg, *, delay_ms: int, fails: bool) -> None:
        with self._database.transaction(leg.database) as sql:
            sql("REPLACE INTO obstacle VALUES (%s, %s, %s)", leg.transfer, delay_ms, fails)

    def repair(self, leg: Leg, xid: str, *, commit: bool) -> None:
        """Does the work of phase two by hand. A call from the coordinator that is still in flight then has no effect."""
        with self._database.transaction(leg.database) as sql:
            if leg.mode == Mode.AT:
                sql(f"DELETE FROM undo_log WHERE xid = %s AND log_status = {_UNDO_LOG_NORMAL}", xid)
            elif leg.mode == Mode.TCC:
                sql("REPLACE INTO reservation VALUES (%s, '', 0, %s)", leg.transfer, "confirmed" if commit else "cancelled")

            if not commit:
                _unbook(sql, leg.transfer)
            elif not sql("SELECT 1 FROM entry WHERE transfer = %s", leg.transfer):
                _book(sql, leg.transfer, leg.account, leg.amount)

    def _value(self, leg: Leg, select: str, key: str) -> object:
        with self._database.transaction(leg.database) as sql:
            rows = sql(select, key)
        return rows[0][0] if rows else None


def _outside_name(leg: Leg) -> str:
    return f"outside-{leg.transfer}"


def _book(sql: Sql, transfer: str, account: str, amount: int) -> None:
    sql("UPDATE account SET balance = balance + %s, changed_by = %s WHERE name = %s", amount, transfer, account)
    sql("INSERT INTO entry VALUES (%s, %s, %s)", transfer, account, amount)


def _unbook(sql: Sql, transfer: str) -> None:
    for account, amount in sql("SELECT account, amount FROM entry WHERE transfer = %s FOR UPDATE", transfer):
        sql("UPDATE account SET balance = balance - %s, changed_by = 'repair' WHERE name = %s", amount, account)
        sql("DELETE FROM entry WHERE transfer = %s", transfer)
