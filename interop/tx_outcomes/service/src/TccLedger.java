import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.rm.DefaultResourceManager;
import org.apache.seata.rm.tcc.TCCResource;
import org.apache.seata.rm.tcc.api.BusinessActionContext;

/** A TCC action. The row in the table `reservation` is also its fence. */
public record TccLedger(String name, String instance, DataSource pool) implements Ledger {
    static TccLedger register(String name, String instance, DataSource pool) throws ReflectiveOperationException {
        TccLedger ledger = new TccLedger(name, instance, pool);
        TCCResource resource = new TCCResource();
        resource.setActionName(name);
        resource.setTargetBean(ledger);
        resource.setCommitMethod(TccLedger.class.getMethod("confirm", BusinessActionContext.class));
        resource.setRollbackMethod(TccLedger.class.getMethod("cancel", BusinessActionContext.class));

        // These setters exist only since Seata 1.5.
        for (Method setter : TCCResource.class.getMethods()) {
            if (setter.getName().matches("set.*ArgsClasses")) {
                setter.invoke(resource, (Object) new Class<?>[] {BusinessActionContext.class});
            } else if (setter.getName().matches("setPhaseTwo.*Keys")) {
                setter.invoke(resource, (Object) new String[1]);
            }
        }

        DefaultResourceManager.get().registerResource(resource);
        return ledger;
    }

    @Override
    public void book(Entry entry, Caller caller) throws Exception {
        String data = "{\"actionContext\":{\"transfer\":\"" + entry.transfer() + "\"}}";
        DefaultResourceManager.get().branchRegister(BranchType.TCC, name, null, RootContext.getXID(), data, null);
        caller.pause("");

        // The primary key rejects a try that arrives after its cancel.
        try (Connection connection = pool.getConnection()) {
            String insert = "INSERT INTO reservation VALUES (?, ?, ?, 'reserved')";
            Entry.execute(connection, insert, entry.transfer(), entry.account(), entry.amount());
        }
    }

    public boolean confirm(BusinessActionContext context) throws InterruptedException, SQLException {
        return finish(context.getActionContext("transfer").toString(), "confirmed");
    }

    public boolean cancel(BusinessActionContext context) throws InterruptedException, SQLException {
        return finish(context.getActionContext("transfer").toString(), "cancelled");
    }

    /** Returns whether the reservation has the wanted state afterwards. */
    private boolean finish(String transfer, String wanted) throws InterruptedException, SQLException {
        try (Connection connection = pool.getConnection()) {
            Entry.execute(connection, "INSERT INTO phase_two_call (transfer, instance) VALUES (?, ?)", transfer, instance);
            if (!passObstacle(connection, transfer)) {
                return false;
            }
            if (wanted.equals("cancelled")) {
                Entry.execute(connection, "INSERT IGNORE INTO reservation VALUES (?, '', 0, 'cancelled')", transfer);
            }

            // The pool rolls back what has not been committed.
            connection.setAutoCommit(false);
            String select = "SELECT account, amount, state FROM reservation WHERE transfer = ? FOR UPDATE";
            try (PreparedStatement statement = connection.prepareStatement(select)) {
                statement.setString(1, transfer);
                ResultSet row = statement.executeQuery();
                String state = row.next() ? row.getString("state") : "missing";
                if (!state.equals("reserved")) {
                    return state.equals(wanted);
                }
                if (wanted.equals("confirmed")) {
                    new Entry(transfer, row.getString("account"), row.getLong("amount")).apply(connection);
                }
            }

            Entry.execute(connection, "UPDATE reservation SET state = ? WHERE transfer = ?", wanted, transfer);
            connection.commit();
            return true;
        }
    }

    /** The check makes phase two slow or failing with a row in the table `obstacle`. */
    private static boolean passObstacle(Connection connection, String transfer) throws InterruptedException, SQLException {
        try (PreparedStatement statement = connection.prepareStatement("SELECT delay_ms, fails FROM obstacle WHERE transfer = ?")) {
            statement.setString(1, transfer);
            ResultSet row = statement.executeQuery();
            if (!row.next()) {
                return true;
            }
            Thread.sleep(row.getLong("delay_ms"));
            return !row.getBoolean("fails");
        }
    }
}
