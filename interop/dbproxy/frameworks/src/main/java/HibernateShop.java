import jakarta.persistence.Entity;
import jakarta.persistence.FetchType;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.JoinColumn;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.OneToMany;
import jakarta.persistence.Table;
import java.math.BigDecimal;
import java.time.LocalDate;
import java.util.List;
import javax.sql.DataSource;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.Configuration;

/** Validates the schema, fills the shop, and runs HQL with paging, joins and subqueries. */
final class HibernateShop {
    @Entity(name = "Customer") @Table(name = "customer")
    static class Customer {
        @Id Long id;
        String name;
        String city;
    }

    @Entity(name = "Purchase") @Table(name = "orders")
    static class Purchase {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
        @ManyToOne @JoinColumn(name = "customer_id") Customer customer;
        int number;
        String state;
        BigDecimal total;
        LocalDate day;
        @OneToMany(mappedBy = "purchase") List<Item> items;
    }

    @Entity(name = "Item") @Table(name = "item")
    static class Item {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
        @ManyToOne(fetch = FetchType.LAZY) @JoinColumn(name = "order_id") Purchase purchase;
        @ManyToOne @JoinColumn(name = "product_id") Product product;
        int quantity;
    }

    @Entity(name = "Product") @Table(name = "product")
    static class Product {
        @Id Long id;
        String name;
    }

    private static final String[] QUERIES = {
        "select o.number, c.name from Purchase o join o.customer c where c.city = 'Oslo' order by o.number",
        "select p.name, sum(i.quantity), count(distinct o.customer.id) from Item i join i.purchase o join i.product p group by p.name order by 1",
        "select o.number from Purchase o where o.total > (select avg(x.total) from Purchase x) order by 1",
        "select o.number, size(o.items) from Purchase o where exists (from Item i where i.purchase = o and i.quantity > 2) order by 1",
        "select format(o.day as 'yyyy-MM'), count(*) from Purchase o group by 1 order by 1",
        "select c.name, max(o.total) from Customer c left join Purchase o on o.customer = c group by c.name order by 1",
    };

    static void run(DataSource source) {
        Configuration configuration = new Configuration().addAnnotatedClasses(Customer.class, Purchase.class, Item.class, Product.class);
        configuration.getProperties().put("jakarta.persistence.nonJtaDataSource", source);
        try (SessionFactory factory = configuration.setProperty("hibernate.hbm2ddl.auto", "validate").buildSessionFactory()) {
            factory.inTransaction(session -> {
                for (int number = 0; number < 24; number++) {
                    Customer customer = session.find(Customer.class, number % 8 + 1L);
                    if (customer == null) {
                        customer = new Customer();
                        customer.id = number % 8 + 1L;
                        customer.name = "c" + number;
                        customer.city = number % 3 == 0 ? "Oslo" : "Kyōto";
                        session.persist(customer);
                    }
                    Purchase purchase = new Purchase();
                    purchase.customer = customer;
                    purchase.number = number;
                    purchase.state = number % 3 == 0 ? "paid" : "new";
                    purchase.total = BigDecimal.valueOf(number * 137 % 1000, 2);
                    purchase.day = LocalDate.of(2026, number % 4 + 1, 1);
                    session.persist(purchase);
                    for (int line = 0; line < number % 3; line++) {
                        Item item = new Item();
                        item.purchase = purchase;
                        item.product = session.find(Product.class, (number + line) % 3 + 1L);
                        item.quantity = number % 5 + line;
                        session.persist(item);
                    }
                }
            });
            factory.inTransaction(session -> {
                session.createQuery("from Purchase where number = 5", Purchase.class).getSingleResult().state = "sent";
                session.remove(session.createQuery("from Purchase where number = 6", Purchase.class).getSingleResult());
                Shop.show("hibernate update", session.createMutationQuery("update Purchase set total = total + 1 where state = 'paid'").executeUpdate());
            });
            factory.inTransaction(session -> {
                for (String query : QUERIES) Shop.show("hibernate " + query, session.createQuery(query, Object[].class).setMaxResults(9).list());
                var page = session.createQuery("from Purchase o order by o.total desc, o.number", Purchase.class);
                Shop.show("hibernate count", page.getResultCount());
                Shop.show("hibernate page", page.setFirstResult(4).setMaxResults(5).list().stream().map(o -> o.state + o.items.size()).toList());
                var fetched = session.createQuery("from Purchase o left join fetch o.items where o.state <> 'new' order by o.number", Purchase.class);
                Shop.show("hibernate fetch", fetched.list().stream().map(o -> o.number + ":" + o.items.size()).toList());
            });
        }
    }
}
