package diwan.baseline.seata;

import com.alibaba.druid.pool.DruidDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import javax.sql.DataSource;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.rm.datasource.exec.LockWaitTimeoutException;
import org.apache.seata.tm.api.GlobalTransaction;
import org.apache.seata.tm.api.GlobalTransactionContext;

/**
 * Global transactions that each add 1 to a random row in AT mode, for every row count in --rows. With --branches 2, they
 * then insert an order while they hold that row's global lock. It prints one JSON line for each row count, and fails
 * unless the table's sum equals the number of commits.
 */
final class AtBench {
    private record Counts(long commits, long lockFailures) {}

    private final DataSource proxied;
    private final int clients;
    private final boolean insertsOrder;
    private long commits;

    private AtBench(DataSource proxied, int clients, boolean insertsOrder) {
        this.proxied = proxied;
        this.clients = clients;
        this.insertsOrder = insertsOrder;
    }

    static int run(Options options) throws Exception {
        Client.startTm(options.tc());
        Client.startRm(options.tc());
        int clients = options.get("clients", 32);
        List<Integer> rowCounts = options.all("rows").stream().map(Integer::valueOf).toList();
        int rowsMax = Collections.max(rowCounts);

        DruidDataSource plain = new DruidDataSource();
        plain.setUrl(options.get("jdbc", ""));
        plain.setUsername(options.get("user", "root"));
        plain.setPassword(options.get("password", ""));
        plain.setMaxActive(clients + 4);
        try (Connection connection = plain.getConnection(); Statement statement = connection.createStatement()) {
            statement.execute("DROP TABLE IF EXISTS stock, orders, undo_log");
            statement.execute(AtCheck.UNDO_LOG);
            statement.execute("CREATE TABLE stock (id INT PRIMARY KEY, sold INT NOT NULL)");
            statement.execute("CREATE TABLE orders (xid VARCHAR(128) PRIMARY KEY)");
            statement.execute("INSERT INTO stock SELECT seq, 0 FROM seq_1_to_" + rowsMax);
        }

        AtBench bench = new AtBench(new DataSourceProxy(plain), clients, options.get("branches", 1) == 2);
        bench.runRound(rowsMax, options.get("warmup", 20));
        for (int rows : rowCounts) {
            bench.measure(rows, options.get("seconds", 10), options.get("server-pid", 0));
        }

        try (Connection connection = plain.getConnection(); Statement statement = connection.createStatement();
            ResultSet sum = statement.executeQuery("SELECT SUM(sold) FROM stock")) {
            sum.next();
            if (sum.getLong(1) != bench.commits) {
                System.err.println("the table has " + sum.getLong(1) + " changes after " + bench.commits + " commits");
                return 1;
            }
        }
        return 0;
    }

    private void measure(int rows, int seconds, int serverPid) throws Exception {
        long cpuBeforeUs = TmBench.cpuMicros(serverPid);
        long started = System.nanoTime();
        Counts counts = runRound(rows, seconds);
        double elapsedS = (System.nanoTime() - started) / 1e9;
        long cpuUs = TmBench.cpuMicros(serverPid) - cpuBeforeUs;

        System.out.printf(Locale.ROOT,
            "{\"mode\":\"at-bench\",\"rows\":%d,\"tx_per_s\":%.0f,\"lock_failures_percent\":%.2f,\"server_cpu_us_per_tx\":%.1f}%n",
            rows, counts.commits / elapsedS, 100.0 * counts.lockFailures / (counts.commits + counts.lockFailures),
            (double) cpuUs / Math.max(counts.commits, 1));
    }

    private Counts runRound(int rows, int seconds) throws Exception {
        long deadline = System.nanoTime() + seconds * 1_000_000_000L;
        Callable<Counts> client = () -> {
            long committed = 0;
            long failed = 0;
            while (System.nanoTime() < deadline) {
                if (sell(1 + ThreadLocalRandom.current().nextInt(rows))) {
                    committed++;
                } else {
                    failed++;
                }
            }
            return new Counts(committed, failed);
        };

        ExecutorService threads = Executors.newFixedThreadPool(clients);
        List<Counts> results = new ArrayList<>();
        for (Future<Counts> result : threads.invokeAll(Collections.nCopies(clients, client))) {
            results.add(result.get());
        }
        threads.shutdown();

        Counts total = new Counts(results.stream().mapToLong(Counts::commits).sum(), results.stream().mapToLong(Counts::lockFailures).sum());
        commits += total.commits;
        return total;
    }

    /** Changes a row in a local transaction, as under Spring's {@code @Transactional}. Returns false if it got no global lock. */
    private boolean sell(int row) throws Exception {
        GlobalTransaction global = GlobalTransactionContext.createNew();
        global.begin(60_000, "sell");
        try (Connection connection = proxied.getConnection();
            PreparedStatement update = connection.prepareStatement("UPDATE stock SET sold = sold + 1 WHERE id = ?")) {
            connection.setAutoCommit(false);
            update.setInt(1, row);
            update.executeUpdate();
            connection.commit();
        } catch (SQLException error) {
            global.rollback();
            if (error instanceof LockWaitTimeoutException) {
                return false;
            }
            throw error;
        }

        if (insertsOrder) {
            try (Connection connection = proxied.getConnection();
                PreparedStatement insert = connection.prepareStatement("INSERT INTO orders (xid) VALUES (?)")) {
                insert.setString(1, global.getXid());
                insert.executeUpdate();
            }
        }
        global.commit();
        return true;
    }
}
