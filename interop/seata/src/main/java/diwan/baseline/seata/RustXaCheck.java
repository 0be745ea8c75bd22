package diwan.baseline.seata;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.PrintWriter;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import org.apache.seata.core.model.GlobalStatus;
import org.apache.seata.core.model.TransactionManager;

/** Seata's transaction manager with XA branches in Rust processes (the example `xa_account`), which it also kills. */
final class RustXaCheck {
    private static final int WAIT_MS = 60_000;

    private final Options options;
    private final TransactionManager manager;
    private final Connection database;
    private int failures;

    private RustXaCheck(Options options) throws SQLException {
        this.options = options;
        manager = Client.startTm(options.tc());
        database = DriverManager.getConnection("jdbc:mariadb://" + options.get("database", ""), "root", "");
    }

    static int run(Options options) throws Exception {
        RustXaCheck check = new RustXaCheck(options);
        try (Statement statement = check.database.createStatement()) {
            statement.execute("CREATE OR REPLACE TABLE xa_account (id INT PRIMARY KEY, cents BIGINT CHECK (cents >= 0))");
            statement.execute("INSERT INTO xa_account VALUES (1, 0)");
        }

        check.withoutFailures();
        check.withKills();
        check.withAnEarlyRollback();
        check.withABusyPool();
        return check.failures;
    }

    private void withoutFailures() throws Exception {
        try (Account account = new Account()) {
            expect("a local transaction", account.add("-", 1).equals("ok") && cents() == 1);

            String committed = begin();
            expect("a prepared branch is not visible", account.add(committed, 10).equals("ok") && cents() == 1);
            manager.commit(committed);
            expectEnd("commit", committed, 11);

            String rolledBack = begin();
            account.add(rolledBack, 100);
            manager.rollback(rolledBack);
            expectEnd("rollback", rolledBack, 11);

            String rejected = begin();
            expect("a statement fails", account.add(rejected, -100).contains("CONSTRAINT"));
            manager.rollback(rejected);
            expectEnd("rollback of a branch that was never prepared", rejected, 11);

            expect("no branch joins an ended transaction", !account.add(rejected, 100).equals("ok") && prepared() == 0);
        }
    }

    private void withKills() throws Exception {
        endAfterKill("commit after kill -9", 1_000, true, 1_011);
        endAfterKill("rollback after kill -9", 10_000, false, 1_011);
        endAfterKill("commit of a branch without changes after kill -9", 0, true, 1_011);
    }

    private void endAfterKill(String name, long cents, boolean commits, long expectedCents) throws Exception {
        String xid = begin();
        try (Account killed = new Account()) {
            expect("prepared before " + name, killed.add(xid, cents).equals("ok") && prepared() == 1);
        }
        if (commits) {
            manager.commit(xid);
        } else {
            manager.rollback(xid);
        }

        try (Account restarted = new Account()) {
            expectEnd(name, xid, expectedCents);
        }
    }

    /** The rollback reaches a branch that is still running, which then prepares and is killed. */
    private void withAnEarlyRollback() throws Exception {
        String xid = begin();
        try (Account other = new Account()) {
            try (Account slow = new Account()) {
                slow.add("-", 0);
                slow.input.println(xid + " 100000 3000");
                Thread.sleep(1_500);
                manager.rollback(xid);
                slow.output.readLine();
            }
            expectEnd("a rollback that overtakes its branch", xid, 1_011);
        }
    }

    /** The only connection of the pool waits for the lock of the branch that must be committed. */
    private void withABusyPool() throws Exception {
        String xid = begin();
        try (Account killed = new Account()) {
            killed.add(xid, 1_000);
        }

        try (Account busy = new Account()) {
            busy.input.println("- 1 0");
            Thread.sleep(1_500);
            manager.commit(xid);
            expect("the waiting statement succeeds", "ok".equals(busy.output.readLine()));
            expectEnd("commit while the pool is busy", xid, 2_012);
        }
    }

    private String begin() throws Exception {
        return manager.begin(Client.APPLICATION, Client.GROUP, "rust-xa", 10 * WAIT_MS);
    }

    private void expect(String name, boolean holds) {
        System.out.println((holds ? "PASS " : "FAIL ") + name);
        failures += holds ? 0 : 1;
    }

    private void expectEnd(String name, String xid, long expectedCents) throws Exception {
        long deadline = System.currentTimeMillis() + WAIT_MS;
        while (manager.getStatus(xid) != GlobalStatus.Finished && System.currentTimeMillis() < deadline) {
            Thread.sleep(100);
        }

        GlobalStatus status = manager.getStatus(xid);
        String observed = ": " + status + ", " + cents() + " cents, " + prepared() + " prepared";
        expect(name + observed, status == GlobalStatus.Finished && cents() == expectedCents && prepared() == 0);
    }

    private long cents() throws SQLException {
        try (Statement statement = database.createStatement();
                ResultSet row = statement.executeQuery("SELECT cents FROM xa_account")) {
            row.next();
            return row.getLong(1);
        }
    }

    private int prepared() throws SQLException {
        int count = 0;
        try (Statement statement = database.createStatement(); ResultSet rows = statement.executeQuery("XA RECOVER")) {
            while (rows.next()) {
                count++;
            }
        }
        return count;
    }

    /** A Rust process. Closing it sends SIGKILL. */
    private final class Account implements AutoCloseable {
        private final Process process;
        private final PrintWriter input;
        private final BufferedReader output;

        Account() throws IOException {
            String url = "mysql://root@" + options.get("database", "");
            ProcessBuilder builder = new ProcessBuilder(options.get("program", ""), options.tc(), url);
            process = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
            input = new PrintWriter(process.getOutputStream(), true);
            output = process.inputReader();
        }

        String add(String xid, long cents) throws IOException {
            input.println(xid + " " + cents + " 0");
            return String.valueOf(output.readLine());
        }

        @Override
        public void close() throws InterruptedException {
            process.destroyForcibly().waitFor();
        }
    }
}
