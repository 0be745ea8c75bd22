import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import javax.sql.DataSource;
import org.flywaydb.core.Flyway;

/** Runs a small shop on four frameworks and prints what it sees: Shop COORDINATOR PORT... */
public final class Shop {
    private static String port;

    /** Prints one line of the transcript for the current port. */
    static void show(String name, Object value) {
        System.out.println(port + " " + name + ": " + Arrays.deepToString(new Object[] {value instanceof List<?> list ? list.toArray() : value}));
    }

    static List<String> rows(ResultSet result, String... columns) throws SQLException {
        List<String> rows = new ArrayList<>();
        try (result) {
            while (result.next()) {
                StringBuilder row = new StringBuilder();
                for (String column : columns) row.append(result.getString(column)).append('/');
                rows.add(row.toString());
            }
        }
        return rows;
    }

    private static void metadata(DataSource source) throws SQLException {
        try (Connection connection = source.getConnection()) {
            var data = connection.getMetaData();
            show("jdbc tables", rows(data.getTables("shop", null, "%", null), "TABLE_CAT", "TABLE_NAME", "TABLE_TYPE"));
            show("jdbc columns", rows(data.getColumns("shop", null, "orders", "%"), "TABLE_NAME", "COLUMN_NAME", "TYPE_NAME"));
            show("jdbc indexes", rows(data.getIndexInfo("shop", null, "orders", false, true), "TABLE_NAME", "INDEX_NAME", "COLUMN_NAME"));
            show("jdbc foreign keys", rows(data.getImportedKeys("shop", null, "orders"), "PKTABLE_NAME", "FKTABLE_NAME", "FK_NAME"));
        }
    }

    public static void main(String[] arguments) {
        try {
            SeataShop.start(arguments[0]);
            for (String argument : Arrays.copyOfRange(arguments, 1, arguments.length)) {
                port = argument;
                HikariDataSource source = new HikariDataSource();
                source.setJdbcUrl("jdbc:mysql://127.0.0.1:" + port + "/shop?sslMode=DISABLED");
                source.setUsername("root");
                source.setMaximumPoolSize(4);
                show("flyway first", Flyway.configure().dataSource(source).target("1").load().migrate().migrationsExecuted);
                metadata(source);
                Flyway flyway = Flyway.configure().dataSource(source).cleanDisabled(false).load();
                show("flyway rest", List.of(flyway.migrate().migrationsExecuted, flyway.migrate().migrationsExecuted));
                metadata(source);
                HibernateShop.run(source);
                MybatisShop.run(source);
                SeataShop.run(source);
                show("flyway clean", flyway.clean().schemasCleaned);
                metadata(source);
            }
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        // Seata's threads would keep the process alive.
        Runtime.getRuntime().halt(0);
    }
}
