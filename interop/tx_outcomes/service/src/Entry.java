import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** One side of a transfer. */
record Entry(String transfer, String account, long amount) {
    /** Changes the balance, and inserts the row from which the check reads the outcome. */
    void apply(Connection connection) throws SQLException {
        execute(connection, "UPDATE account SET balance = balance + ?, changed_by = ? WHERE name = ?", amount, transfer, account);
        execute(connection, "INSERT INTO entry (transfer, account, amount) VALUES (?, ?, ?)", transfer, account, amount);
    }

    static void execute(Connection connection, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            for (int index = 0; index < values.length; index++) {
                statement.setObject(index + 1, values[index]);
            }
            statement.executeUpdate();
        }
    }
}
