package diwan.baseline.seata;

import com.alibaba.druid.pool.DruidDataSource;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.TransactionManager;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.rm.datasource.xa.DataSourceProxyXA;

/**
 * Runs the branches that standard input describes, and leaves the decision to an operator.
 * A line is `begin`, or the number of a database followed by statements, with tabs between them.
 */
final class SqlService {
    static void run(Options options) throws Exception {
        TransactionManager manager = Client.startTm(options.tc());
        Client.startRm(options.tc());

        List<DataSource> databases = new ArrayList<>();
        for (String url : options.all("jdbc")) {
            DruidDataSource pool = new DruidDataSource();
            pool.setUrl(url);
            pool.setUsername("root");
            boolean isXa = options.get("mode", "at").equals("xa");
            databases.add(isXa ? new DataSourceProxyXA(pool) : new DataSourceProxy(pool));
        }

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            if (line.equals("begin")) {
                RootContext.bind(manager.begin(null, null, "order", 600_000));
            } else {
                String[] fields = line.split("\t");
                try (Connection connection = databases.get(Integer.parseInt(fields[0])).getConnection()) {
                    connection.setAutoCommit(false);
                    for (int i = 1; i < fields.length; i++) {
                        try (Statement statement = connection.createStatement()) {
                            statement.execute(fields[i]);
                        }
                    }
                    connection.commit();
                }
            }
            System.out.println("DONE " + RootContext.getXID());
        }
    }

    private SqlService() {}
}
