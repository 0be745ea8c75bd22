"""Places orders in the shop, and records what each caller was told."""

import contextlib
import itertools
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPException
from typing import Any

from nat_shop import NatShop
from shop import http

INITIAL_STOCK = {"tea": 10**9, "coffee": 10**9}
# Bob can pay for nothing, so each of his orders is rolled back.
INITIAL_CENTS = {"alice": 10**12, "carol": 10**12, "dave": 10**12, "bob": 100}
PRICE_CENTS = 500
# Each thread repeats its list of customers and products. The first two threads compete for the lock on the tea.
ROUNDS = [[("alice", "tea")], [("carol", "tea")], [("dave", "coffee"), ("bob", "coffee")]]
PAUSE_S = 0.3


@dataclass
class Call:
    """No two calls have the same quantity. It therefore identifies the order even if the caller got no response."""

    customer: str
    product: str
    quantity: int
    # 0 if there was no response.
    status: int
    body: Any

    @property
    def is_placed(self) -> bool:
        return self.status == 200

    @property
    def is_rejected(self) -> bool:
        return 400 <= self.status < 500


class Customers:
    def __init__(self, shop: NatShop) -> None:
        self.calls: list[Call] = []
        self._shop = shop
        self._quantities = itertools.count(1)

        products = ", ".join(f"('{name}', {PRICE_CENTS}, {available})" for name, available in INITIAL_STOCK.items())
        accounts = ", ".join(f"('{name}', {cents})" for name, cents in INITIAL_CENTS.items())
        shop.sql(f"REPLACE INTO shop_stock.products VALUES {products}; REPLACE INTO shop_account.accounts VALUES {accounts}")

    def order(self, customer: str, product: str, url: str = "") -> Call:
        """Calls the instance at `url`, or else the open gateways in turn."""
        quantity = next(self._quantities)
        gateways = self._shop.open_gateways
        url = url or gateways[quantity % len(gateways)].url
        try:
            status, body = http("POST", f"{url}/orders", customer=customer, product=product, quantity=quantity)
        except HTTPException as error:
            status, body = 0, repr(error)

        call = Call(customer, product, quantity, status, body)
        self.calls.append(call)
        return call

    @contextlib.contextmanager
    def ordering(self) -> Iterator[None]:
        """Places orders concurrently during the block."""
        is_done = threading.Event()

        def repeat(orders: Sequence[tuple[str, str]]) -> None:
            for customer, product in itertools.cycle(orders):
                if is_done.wait(PAUSE_S):
                    return
                self.order(customer, product)

        with ThreadPoolExecutor(len(ROUNDS)) as pool:
            threads = [pool.submit(repeat, orders) for orders in ROUNDS]
            try:
                yield
            finally:
                is_done.set()
        for thread in threads:
            thread.result()
