"""A small shop on SQLAlchemy and Alembic that prints what it sees: sqlalchemy_shop.py PORT."""

import sys

import sqlalchemy as sa
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy import func, orm, select
from sqlalchemy.dialects.mysql import insert


class Base(orm.DeclarativeBase):
    id = orm.mapped_column(sa.BigInteger, primary_key=True)


class Customer(Base):
    __tablename__ = "customer"
    name = orm.mapped_column(sa.String(40), index=True)
    orders = orm.relationship("Order", back_populates="customer", order_by="Order.number")


class Order(Base):
    __tablename__ = "orders"
    __table_args__ = (sa.UniqueConstraint("customer_id", "number", name="one_number"),)
    customer_id = orm.mapped_column(sa.ForeignKey("customer.id", name="order_customer"))
    number = orm.mapped_column(sa.Integer)
    total = orm.mapped_column(sa.Numeric(10, 2))
    customer = orm.relationship(Customer, back_populates="orders")
    items = orm.relationship("Item", primaryjoin="Order.id == foreign(Item.order_id)", cascade="all, delete-orphan")


class Item(Base):
    __tablename__ = "item"
    order_id = orm.mapped_column(sa.BigInteger, index=True)
    product_id = orm.mapped_column(sa.BigInteger)
    quantity = orm.mapped_column(sa.Integer)


def show(name, value):
    print(sys.argv[1], f"{name}: {value}")


def differences(connection):
    return [difference[0] for difference in compare_metadata(MigrationContext.configure(connection), Base.metadata)]


engine = sa.create_engine(f"mysql+pymysql://root@127.0.0.1:{sys.argv[1]}/shop", connect_args={"ssl_disabled": True})
for _ in range(2):
    Base.metadata.create_all(engine)
with engine.begin() as connection:
    show("differences", differences(connection))
    operations = Operations(MigrationContext.configure(connection))
    operations.add_column("orders", sa.Column("note", sa.String(9)))
    operations.create_index("by_note", "orders", ["note"])
    operations.drop_constraint("order_customer", "orders", type_="foreignkey")
    show("differences after the upgrade", differences(connection))
    operations.create_foreign_key("order_customer", "orders", "customer", ["customer_id"], ["id"])
    operations.drop_index("by_note", "orders")
    operations.drop_column("orders", "note")
    show("differences after the downgrade", differences(connection))
inspector = sa.inspect(engine)
show("inspect", [inspector.get_table_names(), inspector.get_foreign_keys("orders"), inspector.get_indexes("orders")])

with orm.Session(engine) as session:
    customers = [Customer(id=n, name=f"Zoë {n}") for n in range(1, 9)]
    for n in range(24):
        items = [Item(product_id=(n + line) % 3 + 1, quantity=n % 5 + line) for line in range(n % 3)]
        session.add(Order(customer=customers[n % 7], number=n, total=n * 137 % 1000, items=items))
    session.add_all(customers)
    session.commit()
    session.scalars(select(Order).filter_by(number=5)).one().total += 1
    session.delete(session.scalars(select(Order).filter_by(number=8)).one())
    for number in (1, 77):
        session.execute(insert(Order).values(customer_id=2, number=number, total=0).on_duplicate_key_update(total=Order.total + 7))
    session.commit()
    for loader in (orm.joinedload, orm.selectinload, orm.subqueryload):
        session.expire_all()
        page = select(Order).options(loader(Order.items)).order_by(Order.total.desc(), Order.number).limit(5).offset(3)
        show(loader.__name__, [(o.number, o.total, sorted(i.quantity for i in o.items)) for o in session.scalars(page).unique()])
    show("count", [session.query(Order).count(), session.query(Order.customer_id).distinct().count()])
    show("exists", session.scalar(select(select(Item).where(Item.quantity > 4).exists())))
    sums = select(Item.order_id, func.sum(Item.quantity).label("n")).group_by(Item.order_id).cte()
    for name, query in {
        "join": select(Customer.name, func.sum(Item.quantity)).join(Customer.orders).join(Order.items).group_by(Customer.name),
        "any": select(Customer.name).where(~Customer.orders.any(Order.items.any(Item.quantity > 3))),
        "average": select(Order.number).where(Order.total > select(func.avg(Order.total)).scalar_subquery().correlate(None)),
        "cte": select(Order.number, sums.c.n).outerjoin(sums, sums.c.order_id == Order.id),
    }.items():
        show(name, session.execute(query.order_by(sa.text("1"))).all())
Base.metadata.drop_all(engine)
show("dropped", sa.inspect(engine).get_table_names())
