import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;

/** A database behind Seata's proxy for AT or XA, used as a method with Spring's Transactional uses it. */
record SqlLedger(BranchType type, DataSource proxy) implements Ledger {
    @Override
    public void book(Entry entry, Caller caller) throws IOException, SQLException {
        RootContext.bindBranchType(type);
        try (Connection connection = proxy.getConnection()) {
            connection.setAutoCommit(false);
            try {
                entry.apply(connection);
                caller.pause("");
                connection.commit();
            } catch (IOException | SQLException | RuntimeException error) {
                rollBack(connection, error);
                throw error;
            }
        }
    }

    private static void rollBack(Connection connection, Exception cause) {
        try {
            connection.rollback();
        } catch (SQLException error) {
            cause.addSuppressed(error);
        }
    }
}
