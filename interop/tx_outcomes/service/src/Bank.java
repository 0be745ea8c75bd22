import com.alibaba.druid.pool.DruidDataSource;
import java.io.IOException;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.rm.DefaultResourceManager;
import org.apache.seata.rm.RMClient;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.rm.datasource.xa.DataSourceProxyXA;
import org.apache.seata.tm.TMClient;
import org.apache.seata.tm.api.TransactionalExecutor;
import org.apache.seata.tm.api.TransactionalTemplate;
import org.apache.seata.tm.api.transaction.Propagation;
import org.apache.seata.tm.api.transaction.TransactionHookAdapter;
import org.apache.seata.tm.api.transaction.TransactionHookManager;
import org.apache.seata.tm.api.transaction.TransactionInfo;

/**
 * Bank INSTANCE PORT DATABASE_ADDRESS XA_DRIVER: one instance of an application with Seata's stock client.
 *
 * <p>Each connection carries one call, whose first line is one of:
 *
 * <pre>
 * global NAME TIMEOUT_MS                     runs a global transaction as GlobalTransactional does
 * leg XID DATABASE TRANSFER ACCOUNT AMOUNT   runs one branch of it
 * connect                                    sends a request as a resource manager
 * </pre>
 *
 * The first two pause in the middle, as {@link Caller#pause} describes. The last line of the response starts with
 * "returned" or "thrown".
 */
public final class Bank {
    private static final String APPLICATION = "bank";
    private static final String GROUP = "default_tx_group";

    private final Map<String, Ledger> ledgers = new HashMap<>();

    private Bank(String instance, String address, String xaDriver) throws ReflectiveOperationException {
        for (String side : List.of("debit", "credit")) {
            String at = "at_" + side;
            String xa = "xa_" + side;
            String tcc = "tcc_" + side;
            ledgers.put(at, new SqlLedger(BranchType.AT, new DataSourceProxy(pool("mysql", address, at))));
            ledgers.put(xa, new SqlLedger(BranchType.XA, new DataSourceProxyXA(pool(xaDriver, address, xa))));
            ledgers.put(tcc, TccLedger.register(tcc, instance, pool("mysql", address, tcc)));
        }
    }

    public static void main(String[] arguments) throws Exception {
        TMClient.init(APPLICATION, GROUP);
        RMClient.init(APPLICATION, GROUP);
        Bank bank = new Bank(arguments[0], arguments[2], arguments[3]);

        try (ServerSocket listener = new ServerSocket(Integer.parseInt(arguments[1]))) {
            while (true) {
                Socket socket = listener.accept();
                new Thread(() -> bank.serve(socket)).start();
            }
        }
    }

    private static DruidDataSource pool(String driver, String address, String database) {
        DruidDataSource pool = new DruidDataSource();
        pool.setDriverClassName(driver.equals("mysql") ? "com.mysql.cj.jdbc.Driver" : "org.mariadb.jdbc.Driver");
        pool.setUrl("jdbc:" + driver + "://" + address + "/" + database + "?useSSL=false&socketTimeout=170000");
        pool.setUsername(APPLICATION);
        pool.setMaxActive(100);
        return pool;
    }

    private void serve(Socket socket) {
        try (socket) {
            Caller caller = new Caller(socket);
            String[] words = caller.read().split(" ");
            try {
                caller.write("returned " + call(words, caller));
            } catch (Throwable error) {
                caller.write("thrown " + describe(error));
            }
        } catch (IOException error) {
            System.err.println("the caller has gone: " + error);
        }
    }

    private String call(String[] words, Caller caller) throws Throwable {
        switch (words[0]) {
            case "global":
                return runGlobal(words[1], Integer.parseInt(words[2]), caller);
            case "leg":
                RootContext.bind(words[1]);
                ledgers.get(words[2]).book(new Entry(words[3], words[4], Long.parseLong(words[5])), caller);
                return "";
            case "connect":
                RootContext.bindGlobalLockFlag();
                DefaultResourceManager.get().lockQuery(BranchType.AT, "none", "0.0.0.0:0:1", "none:1");
                return "";
            default:
                throw new IllegalArgumentException(words[0]);
        }
    }

    /** Returns whether the client has sent a commit. Client 1.6 rolls back instead if it notices the timeout. */
    private static String runGlobal(String name, int timeoutMs, Caller caller) throws Throwable {
        TransactionInfo info = new TransactionInfo();
        info.setName(name);
        info.setTimeOut(timeoutMs);
        info.setRollbackRules(new HashSet<>());
        info.setPropagation(Propagation.REQUIRED);
        info.setLockRetryTimes(-1);

        AtomicBoolean hasSentCommit = new AtomicBoolean();
        TransactionHookManager.registerHook(new TransactionHookAdapter() {
            @Override
            public void beforeCommit() {
                hasSentCommit.set(true);
            }
        });

        new TransactionalTemplate().execute(new TransactionalExecutor() {
            @Override
            public TransactionInfo getTransactionInfo() {
                return info;
            }

            @Override
            public Object execute() throws IOException {
                caller.pause(RootContext.getXID());
                return null;
            }
        });
        return hasSentCommit.get() ? "after a commit" : "without a commit";
    }

    private static String describe(Throwable error) {
        StringBuilder text = new StringBuilder();
        if (error instanceof TransactionalExecutor.ExecutionException failure) {
            text.append(failure.getCode() + " status=" + failure.getTransaction().getLocalStatus() + " ");
            error = failure.getCause() != null ? failure.getCause() : failure.getOriginalException();
        }
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            text.append("< " + cause.getClass().getSimpleName() + ": " + cause.getMessage() + " ");
        }
        return text.toString().replace('\n', ' ');
    }
}
