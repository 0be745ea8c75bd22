import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import javax.sql.DataSource;
import org.apache.seata.rm.RMClient;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.tm.TMClient;
import org.apache.seata.tm.api.GlobalTransaction;
import org.apache.seata.tm.api.GlobalTransactionContext;

/** Changes sharded tables in Seata's AT mode, and rolls the changes back from the undo log. */
final class SeataShop {
    private static final String[] CHANGES = {
        "UPDATE orders SET total = total + 5 WHERE state = 'new'",
        "UPDATE customer SET city = 'Lima' WHERE id IN (1, 2, 3)",
        "INSERT INTO orders (customer_id, number, state, total) VALUES (3, 200, 'new', 1)",
        "INSERT INTO customer (id, name) VALUES (50, 'x'), (51, 'y')",
        "DELETE FROM orders WHERE number BETWEEN 9 AND 12",
    };

    static void start(String coordinator) {
        System.setProperty("service.default.grouplist", coordinator);
        TMClient.init("shop", "shop");
        RMClient.init("shop", "shop");
    }

    private static List<String> contents(DataSource source) throws SQLException {
        try (Connection connection = source.getConnection(); Statement statement = connection.createStatement()) {
            String sql = "SELECT name, city, number, total FROM customer c LEFT JOIN orders o ON o.customer_id = c.id ORDER BY c.id, number";
            return Shop.rows(statement.executeQuery(sql), "name", "city", "number", "total");
        }
    }

    static void run(DataSource source) throws Exception {
        DataSource managed = new DataSourceProxy(source);
        for (boolean commits : new boolean[] {false, true}) {
            List<String> before = contents(source);
            GlobalTransaction transaction = GlobalTransactionContext.createNew();
            transaction.begin(120_000);
            for (String sql : CHANGES) {
                try (Connection connection = managed.getConnection(); Statement statement = connection.createStatement()) {
                    Shop.show("seata " + sql, statement.executeUpdate(sql));
                }
            }
            if (commits) transaction.commit(); else transaction.rollback();
            if (contents(source).equals(before) == commits) throw new AssertionError("commits: " + commits + ", " + transaction.getLocalStatus());
            Shop.show("seata contents", contents(source));
        }
    }
}
