"""Runs the Spring shop behind NAT and a load balancer, through rolling restarts: nat_check.py DIWAN WORK RELEASE."""

import os
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from books import find_discrepancies, read_books
from customers import Customers
from expected_failures import Cases
from namespaces import isolated
from nat_layout import NatLayout
from nat_shop import TIMEOUT_S, Instance, NatShop
from shop import SERVICES, http
from testkit import eventually, eventually_equal, poll

# `mixed` has the clients of every release in one run. The order service keeps the example's release, which has all starters.
MIXED_RELEASES = {"gateway": "2025.1", "order": "2023.0", "stock": "2021.0", "account": "2025.1"}
CONSECUTIVE_ORDERS = 10
# Seata's clients give up a lock after 0.3 s, and wait for a response for at least 15 s.
LOCK_CONFLICT_S = 10


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"WRONG: {what}: expected {expected!r}, got {actual!r:.1500}")


def wait_for_orders(customers: Customers) -> None:
    """Waits until Dave's orders succeed again. They have no competitor, and take turns at all instances."""
    first = len(customers.calls)

    def last_statuses() -> list[int]:
        return [call.status for call in customers.calls[first:] if call.customer == "dave"][-CONSECUTIVE_ORDERS:]

    eventually_equal("the statuses of the last orders", last_statuses, [200] * CONSECUTIVE_ORDERS, timeout_s=TIMEOUT_S, interval_s=0.5)


def wait_for_transactions(shop: NatShop) -> None:
    """A transaction whose begin had no response ends only at its timeout of a minute."""
    eventually_equal("the open transactions", lambda: shop.layout.query("tx", "list")["transactions"], [], timeout_s=TIMEOUT_S, interval_s=1)
    expect("the row locks", shop.layout.query("tx", "lock", "list")["locks"], [])


def restart_under_load(shop: NatShop, customers: Customers) -> None:
    def continue_after(event: str) -> None:
        wait_for_orders(customers)
        print(f"orders continue after {event}; statuses so far: {dict(Counter(call.status for call in customers.calls))}")

    with customers.ordering():
        continue_after("the start")
        for half in shop.halves:
            shop.restart(half)
            continue_after(f"the restart of {', '.join(instance.name for instance in half)}")
        for node in shop.layout.nodes:
            shop.layout.restart(node)
            continue_after(f"the restart of {node.name}")


def is_token_granted(shop: NatShop, order: Instance) -> bool:
    """The client also responds with 200 if it has had to fall back to its local rule."""

    def count_granted() -> int:
        return sum(node.get("/quota/v1/status")["granted"] for node in shop.layout.nodes)

    before = count_granted()
    expect("the status of a coupon", http("POST", f"{order.url}/coupons", customer="alice")[0], 200)
    return poll(lambda: count_granted() > before, timeout_s=5)


def check_idle_period(shop: NatShop, customers: Customers, cases: Cases) -> None:
    orders = shop.instances("order")
    has_sentinel = shop.releases["order"] != "2025.1"
    if has_sentinel:
        with cases.case("the token server decides calls after the restarts"):
            for order in orders:
                eventually(f"{order.name} uses the token server", partial(is_token_granted, shop, order), interval_s=1)

    # The pause is the subject of these cases: the links drop each connection that no heartbeat keeps open.
    time.sleep(shop.layout.idle_timeout_s + 5)

    with cases.case("the first orders after an idle period are placed"):
        calls = [customers.order("dave", "coffee", order.url) for order in orders * 4]
        expect("the failed calls", [call for call in calls if not call.is_placed], [])

    with cases.case("a change of the configuration arrives after an idle period"):
        shop.layout.diwan("config", "put", "DEFAULT_GROUP/order.yaml", "-", stdin="shop.discount-percent: 20")
        for order in orders:
            eventually_equal(f"the discount of {order.name}", partial(http, "GET", f"{order.url}/orders/discount"), (200, {"percent": 20}))

    if has_sentinel:
        with cases.case("the token server decides the first calls after an idle period"):
            expect("the instances that fell back", [order.name for order in orders if not is_token_granted(shop, order)], [])


def check_conflict_with_rollback(shop: NatShop, customers: Customers) -> None:
    """Holds up the rollback of Bob's order, whose lock on the coffee Dave's order then needs."""
    undo_log = "SELECT xid, branch_id FROM shop_stock.undo_log"
    earlier_branches = set(shop.sql(undo_log).splitlines())

    def is_rolling_back() -> bool:
        return any("Rollback" in transaction["status"] for transaction in shop.layout.query("tx", "list")["transactions"])

    with ThreadPoolExecutor() as pool:
        account_lock = shop.lock_rows("SELECT cents FROM shop_account.accounts WHERE customer = 'bob'")
        pool.submit(customers.order, "bob", "coffee")
        (branch,) = eventually("Bob's coffee is reserved", lambda: set(shop.sql(undo_log).splitlines()) - earlier_branches)
        xid, branch_id = branch.split()
        undo_lock = shop.lock_rows(f"{undo_log} WHERE xid = '{xid}' AND branch_id = {branch_id}")
        try:
            account_lock.communicate()
            eventually("Bob's order is being rolled back", is_rolling_back)

            conflicting = pool.submit(customers.order, "dave", "coffee")
            if not poll(conflicting.done, timeout_s=LOCK_CONFLICT_S):
                raise AssertionError(f"WRONG: the conflicting order has no response after {LOCK_CONFLICT_S} s")
            expect("the status of the conflicting order", conflicting.result().status, 500)
        finally:
            undo_lock.communicate()


def check_books(shop: NatShop, customers: Customers) -> None:
    wait_for_transactions(shop)

    # Only the shipments may still be on their way. Everything else is final, and is compared once.
    books = read_books(shop)
    poll(lambda: int(shop.sql("SELECT COUNT(*) FROM shop_stock.shipments")) >= len({message["id"] for message in books.messages}), interval_s=1)
    books.shipments = read_books(shop).shipments

    expect("the discrepancies", find_discrepancies(customers.calls, books), [])
    expect("some orders were rolled back", any(call.status == 402 for call in customers.calls), True)
    print(f"{len(customers.calls)} calls, {len(books.orders)} orders, {len(books.messages)} messages, {len(books.shipments)} shipments")


def check_tampering(shop: NatShop, customers: Customers) -> None:
    """Changes each table in turn, and sends a message, to show that the comparison sees them."""
    order_id = next(call.body["id"] for call in customers.calls if call.is_placed)
    changes = {
        "the stock is": partial(shop.sql, "UPDATE shop_stock.products SET available = available + 1 WHERE name = 'tea'"),
        "the accounts have": partial(shop.sql, "UPDATE shop_account.accounts SET cents = cents - 1 WHERE customer = 'bob'"),
        "a message has no shipment": partial(shop.sql, f"DELETE FROM shop_stock.shipments WHERE order_id = '{order_id}'"),
        "a message has no order": partial(shop.diwan, "mq", "send", "order-placed", '{"id": "none", "product": "tea"}'),
        "a confirmed order is not stored": partial(shop.sql, f"DELETE FROM shop_order.orders WHERE id = '{order_id}'"),
    }
    for discrepancy, change in changes.items():
        change()
        found = find_discrepancies(customers.calls, read_books(shop))
        expect(f"'{discrepancy}' is among {found}", any(line.startswith(discrepancy) for line in found), True)


def main() -> None:
    if os.getpid() != 1:
        command = isolated([sys.executable, "-u", "-B", *sys.argv])
        os.execvp(command[0], command)

    binary, work, release = sys.argv[1], Path(sys.argv[2]).absolute(), sys.argv[3]
    releases = MIXED_RELEASES if release == "mixed" else dict.fromkeys(SERVICES, release)
    work.mkdir(parents=True)
    cases = Cases("check-nat")

    # Sentinel's applications register their own address, and the nodes see only that of the balancer.
    settings = "quota.open = true\nquota.trust_addresses = true\n"
    with NatLayout(binary, work, settings) as layout, NatShop(layout, work, releases) as shop:
        shop.start()
        customers = Customers(shop)

        restart_under_load(shop, customers)
        wait_for_transactions(shop)

        check_idle_period(shop, customers, cases)
        with cases.case(f"an order that conflicts with a rollback fails promptly, with the stock service on {releases['stock']}"):
            check_conflict_with_rollback(shop, customers)
        with cases.case("responses, orders, stock, money, messages and shipments agree"):
            check_books(shop, customers)
        with cases.case("the comparison detects tampering"):
            check_tampering(shop, customers)
    cases.finish()


if __name__ == "__main__":
    main()
