"""A small shop on Django that prints what it sees: django_shop.py PORT."""

import datetime
import io
import sys
import tempfile
from decimal import Decimal
from pathlib import Path

import django
import pymysql
from django.conf import settings
from django.core.management import call_command
from django.core.paginator import Paginator
from django.db import connection, models, transaction
from django.db.models import Avg, Count, Exists, F, OuterRef, Subquery, Sum, Window
from django.db.models.functions import Lower, Rank, TruncMonth

# Django writes the migrations of this application into a package.
directory = tempfile.TemporaryDirectory()
Path(directory.name, "shop").mkdir()
Path(directory.name, "shop", "models.py").touch()
sys.path.append(directory.name)
pymysql.install_as_MySQLdb()
database = {"ENGINE": "django.db.backends.mysql", "NAME": "shop", "USER": "root", "HOST": "127.0.0.1", "PORT": sys.argv[1]}
settings.configure(
    DATABASES={"default": database | {"OPTIONS": {"ssl_disabled": True}}},
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "shop"],
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
)
django.setup()


class Customer(models.Model):
    name = models.CharField(max_length=40, db_index=True)
    profile = models.JSONField(default=dict)

    class Meta:
        app_label, db_table = "shop", "customer"


class Product(models.Model):
    name = models.CharField(max_length=40, unique=True)

    class Meta:
        app_label, db_table = "shop", "product"


class Order(models.Model):
    customer = models.ForeignKey(Customer, models.CASCADE)
    number = models.PositiveIntegerField()
    state = models.CharField(max_length=10, default="new")
    total = models.DecimalField(max_digits=10, decimal_places=2)
    day = models.DateField()

    class Meta:
        app_label, db_table = "shop", "orders"
        unique_together = [("customer", "number")]


class Item(models.Model):
    # These rows are not in their order's shard, so the database cannot enforce that key.
    order = models.ForeignKey(Order, models.CASCADE, db_constraint=False)
    product = models.ForeignKey(Product, models.PROTECT)
    quantity = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "item"


def show(name, value):
    print(sys.argv[1], f"{name}: {list(value) if isinstance(value, models.QuerySet) else value}")


def command(*arguments):
    output = io.StringIO()
    call_command(*arguments, stdout=output)
    return output.getvalue().replace("\n", " ")


command("makemigrations", "shop")
show("migrate", command("migrate"))
show("migrate again", command("migrate"))
note = models.CharField(max_length=9, default="", db_index=True)
note.set_attributes_from_name("note")
with connection.schema_editor() as editor:
    editor.add_field(Order, note)
show("inspect", command("inspectdb", "orders", "item"))
with connection.schema_editor() as editor:
    editor.remove_field(Order, note)
    editor.alter_unique_together(Order, [("customer", "number")], [("number", "customer")])

with transaction.atomic():
    products = [Product.objects.create(name=name) for name in ("tea", "coffee", "cocoa")]
    customers = [Customer.objects.create(id=n, name=f"Zoë {n}", profile={"level": 8 + n % 3}) for n in range(1, 9)]
    Order.objects.bulk_create(
        Order(customer=customers[n % 7], number=n, total=Decimal(n * 137 % 1000) / 100, day=datetime.date(2026, n % 4 + 1, 3)) for n in range(24)
    )
    for order in Order.objects.order_by("number"):
        for line in range(order.number % 3):
            order.item_set.create(product=products[(order.number + line) % 3], quantity=order.number % 5 + line)
orders = Order.objects.order_by("number")
order = orders.get(number=5)
order.state = "paid"
order.save()
show("update", orders.filter(total__lt=3).update(state="small", total=F("total") + 1))
show("get or create", [Order.objects.update_or_create(customer_id=2, number=99, defaults={"total": n, "day": order.day})[1] for n in (1, 2)])
show("delete", Customer.objects.get(id=3).delete())
page = Paginator(orders.select_related("customer").prefetch_related("item_set__product"), 5).page(2)
show("page", [(page.paginator.count, o.number, o.customer.name, sorted(i.product.name for i in o.item_set.all())) for o in page])
show("grouped page", Paginator(Order.objects.values("state").annotate(n=Count("id")).order_by("state"), 2).count)
show("annotate", orders.annotate(n=Count("item"), q=Sum("item__quantity")).values_list("number", "n", "q")[:9])
show("annotated rows", [(o.number, o.n) for o in orders.annotate(n=Count("item")).filter(n__gt=1)])
show("join", orders.filter(item__product__name="tea", customer__name__contains="ë").distinct().values_list("number"))
show("exclude", Customer.objects.exclude(order__state="small").order_by("id").values_list("id"))
show("exists", orders.filter(~Exists(Item.objects.filter(order=OuterRef("pk")))).count())
newest = Order.objects.filter(customer=OuterRef("pk")).order_by("-number").values("total")[:1]
show("subquery", Customer.objects.annotate(last=Subquery(newest)).order_by("id").values_list("last"))
show("months", Order.objects.annotate(month=TruncMonth("day")).values("month").annotate(Sum("total")).order_by("month"))
show("json", Customer.objects.values("profile__level").annotate(n=Count("id")).order_by("profile__level"))
show("window", orders.annotate(rank=Window(Rank(), partition_by="customer", order_by="-total")).filter(rank=1).values_list("number"))
show("aggregate", Order.objects.annotate(n=Count("item")).aggregate(Avg("n")))
show("union", Customer.objects.values_list(Lower("name")).union(Product.objects.values_list("name")).count())
with transaction.atomic():
    show("lock", orders.select_for_update().filter(state="paid").values_list("number"))
show("reverse", command("migrate", "shop", "zero"))
