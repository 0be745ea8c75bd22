"""Compares what the shop's callers were told with its databases and its topic."""

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from customers import INITIAL_CENTS, INITIAL_STOCK, Call
from nat_shop import NatShop

Order = dict[str, Any]


@dataclass
class Books:
    orders: list[Order]
    stock: dict[str, int]
    cents: dict[str, int]
    messages: list[Order]
    # The product that was shipped for each order's ID.
    shipments: dict[str, str]


def read_books(shop: NatShop) -> Books:
    def rows(query: str) -> list[list[str]]:
        return [line.split("\t") for line in shop.sql(query).splitlines()]

    return Books(
        orders=[
            {"id": order_id, "customer": customer, "product": product, "quantity": int(quantity), "cents": int(cents)}
            for order_id, customer, product, quantity, cents in rows("SELECT id, customer, product, quantity, cents FROM shop_order.orders")
        ],
        stock={name: int(available) for name, available in rows("SELECT name, available FROM shop_stock.products")},
        cents={name: int(cents) for name, cents in rows("SELECT customer, cents FROM shop_account.accounts")},
        messages=list(_read_messages(shop)),
        shipments={order_id: product for order_id, product in rows("SELECT order_id, product FROM shop_stock.shipments")},
    )


def _read_messages(shop: NatShop) -> Iterator[Order]:
    """The command prints one JSON document for each page of messages."""
    output = shop.diwan("mq", "tail", "order-placed", "--once", "--json")
    while output := output.lstrip():
        page, end = json.JSONDecoder().raw_decode(output)
        yield from (json.loads(message["body"]) for message in page["messages"])
        output = output[end:]


def find_discrepancies(calls: Sequence[Call], books: Books) -> list[str]:
    return [*_check_orders(calls, books), *_check_totals(books), *_check_messages(calls, books)]


def _check_orders(calls: Sequence[Call], books: Books) -> Iterator[str]:
    """A call that failed with a server error, or got no response, may have placed its order."""
    for call in calls:
        if call.is_placed and call.body not in books.orders:
            yield f"a confirmed order is not stored: {call.body}"

    allowed = Counter((call.customer, call.product, call.quantity) for call in calls if not call.is_rejected)
    stored = Counter((order["customer"], order["product"], order["quantity"]) for order in books.orders)
    for order in stored - allowed:
        yield f"an order is stored although it was rejected, never requested or already stored: {order}"


def _check_totals(books: Books) -> Iterator[str]:
    stock = dict(INITIAL_STOCK)
    cents = dict(INITIAL_CENTS)
    for order in books.orders:
        stock[order["product"]] -= order["quantity"]
        cents[order["customer"]] -= order["cents"]

    if books.stock != stock:
        yield f"the stock is {books.stock}, but the orders leave {stock}"
    if books.cents != cents:
        yield f"the accounts have {books.cents}, but the orders leave {cents}"


def _check_messages(calls: Sequence[Call], books: Books) -> Iterator[str]:
    """The shop sends the message after the commit, so an order whose call failed may lack it. A message may be repeated."""
    for call in calls:
        if call.is_placed and call.body not in books.messages:
            yield f"a confirmed order has no message: {call.body}"

    for message in books.messages:
        if message not in books.orders:
            yield f"a message has no order: {message}"

    announced = {message["id"]: message["product"] for message in books.messages}
    for shipment in announced.items() - books.shipments.items():
        yield f"a message has no shipment: {shipment}"
    for shipment in books.shipments.items() - announced.items():
        yield f"a shipment has no message: {shipment}"
