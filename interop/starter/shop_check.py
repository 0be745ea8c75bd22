"""Checks the Spring shop, whose only change is the starter's JAR on the class path. Its retries are off."""

import json
import time
import urllib.parse
from collections import Counter
from pathlib import Path

from distributed_shop import DistributedShop
from namespaces import Host
from shop import DATABASE_PORT
from testkit import eventually_equal, http_request

from .checks import ALICE, MARK, STARTER_JAR, expect, passed, repeating

ORDERS = 10
# These orders must fit into the minute that the status covers, also on a busy host.
COUNTED_ORDERS = 3


class ShopWithStarter(DistributedShop):
    first_instances = ("stock-1", "stock-2", "account-1", "order", "gateway")

    def __init__(self, diwan: str, work: Path) -> None:
        super().__init__(diwan, work)
        self.hosts["gateway"] = Host(41)

    def spawn(self, name: str, command: list[str], **environment: str) -> None:
        if "CLASSPATH" in environment:
            environment["CLASSPATH"] += f":{STARTER_JAR}"
        super().spawn(name, command, OTEL_JAVAAGENT_ENABLED="false", MANAGEMENT_TRACING_ENABLED="false", **environment)

    def place(self, product: str, headers: dict[str, str]) -> str:
        """Places an order through Spring Cloud Gateway, and returns the status."""
        query = urllib.parse.urlencode({"customer": "alice", "product": product, "quantity": 1})
        return str(http_request(f"{self.hosts['gateway'].ip}:18084", "POST", f"/orders?{query}", headers=headers)[0])

    def has_dubbo_registration(self, process: str) -> bool:
        connections = self.instance(process).get("connections", [])
        return any(connection["socket"] and connection["labels"].get("diwan.framework") == "Dubbo" for connection in connections)

    def tea_in_stock(self) -> list[int]:
        """Returns the amounts in the databases of the base and of the lane."""
        queries = (f"SELECT available FROM shop_{name}.products WHERE name = 'tea';" for name in ("stock", "lane"))
        return [int(amount) for amount in self.sql("".join(queries)).split()]


def check_shop(binary: Path, work: Path) -> None:
    shop = ShopWithStarter(str(binary), work)
    with shop:
        shop.start()
        shop.wait("an order passes the gateway", lambda: shop.place("tea", {}) == "200")
        check_lane(shop)
        check_restart(shop)


def check_lane(shop: ShopWithStarter) -> None:
    shop.diwan("lane", "create", "next", "--member", "release=next", "--header", "x-user=alice")
    database = f"jdbc:mariadb://{shop.database_ip}:{DATABASE_PORT}/shop_lane"
    shop.start_instance("stock-lane", {"diwan.labels.release": "next", "spring.datasource.url": database})
    # Only the lane's Dubbo provider knows this product.
    with repeating(lambda: shop.place("lane-only", {}), 0.2) as outcomes:
        shop.wait_for_instance("stock-lane")
    expect("unmarked orders while the member starts", list(outcomes), ["404"])

    # A Dubbo consumer applies at most one list every 5 s. A marked probe would change the figures.
    time.sleep(7)
    check_figures(shop)

    base_before, lane_before = shop.tea_in_stock()
    for _ in range(ORDERS):
        statuses = [shop.place("tea", headers) for headers in (ALICE, {}, {MARK: "next"})]
        expect("marked, unmarked and forged orders", statuses, ["200"] * 3)
    expect("the tea in the base and the lane", shop.tea_in_stock(), [base_before - 2 * ORDERS, lane_before - ORDERS])

    statuses = [shop.place("lane-only", headers) for headers in (ALICE, {}, {MARK: "next"})]
    expect("marked, unmarked and forged orders of the lane's product", statuses, ["200", "404", "404"])
    passed(f"behind the gateway and the base's order, the lane's stock serves {ORDERS} marked orders and no other")


def check_figures(shop: ShopWithStarter) -> None:
    def traffic() -> list[int]:
        status = json.loads(shop.diwan("lane", "status", "next", "--json"))
        return [status["traffic"][name] for name in ("requests", "fallbacks", "errors")]

    for _ in range(COUNTED_ORDERS):
        expect("a marked and an unmarked order", [shop.place("tea", headers) for headers in (ALICE, {})], ["200"] * 2)

    # Each marked order falls back at the gateway, and then calls the member through Dubbo and Feign.
    eventually_equal("the lane's requests, fallbacks and errors", traffic, [2 * COUNTED_ORDERS, COUNTED_ORDERS, 0], interval_s=1)
    passed("the lane's status has the calls that were sent")


def check_restart(shop: ShopWithStarter) -> None:
    with repeating(lambda: shop.place("tea", {}), 0.1) as outcomes:
        time.sleep(1)
        shop.stop("stock-2")
        shop.start_instance("stock-2")
        shop.wait_for_instance("stock-2")
        # Dubbo may register after Spring Cloud, and the last instance of a service stops without a drain.
        shop.wait("stock-2 has started", lambda: shop.has_dubbo_registration("stock-2"))

        # This stop succeeds only if the restarted instance has returned.
        shop.stop("stock-1")
        time.sleep(3)

    expect("the outcomes", outcomes, Counter({"200": outcomes.total()}))
    for process in ("stock-1", "stock-2"):
        log = (shop.work / process / "output.log").read_text(errors="replace")
        expect(f"{process} has drained", "Drained stock-18082@" in log, True)
    passed(f"SIGTERM and a restart of the stock's instances fail none of {outcomes.total()} orders")
