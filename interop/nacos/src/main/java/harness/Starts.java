package harness;

import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.config.ConfigService;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.naming.NamingService;
import com.alibaba.nacos.api.naming.pojo.Instance;
import com.alibaba.nacos.client.config.utils.SnapShotSwitch;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.List;
import java.util.Properties;

/** Acts as one starting application for each line of input, and prints what it has read. */
final class Starts {
  private static final int TIMEOUT_MS = 20_000;

  static boolean run(Options options) throws Exception {
    PrintStream results = System.out;
    System.setOut(System.err);
    // A new pod has no local copy, and a busy host must not look like a failed server.
    SnapShotSwitch.setIsSnapShot(false);
    System.setProperty("nacos.remote.client.grpc.server.check.timeout", String.valueOf(TIMEOUT_MS));

    Properties properties = new Properties();
    properties.put("serverAddr", options.text("server", ""));
    properties.put("username", options.text("user", ""));
    properties.put("password", options.text("password", ""));
    String name = options.text("name", "");

    BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
    while (input.readLine() != null) {
      try {
        results.println("read " + readConfiguration(properties, name) + " " + readInstances(properties, name));
      } catch (NacosException error) {
        results.println("failed " + error.toString().replace('\n', ' '));
      }
      results.flush();
    }
    return true;
  }

  private static String readConfiguration(Properties properties, String name) throws NacosException {
    ConfigService client = NacosFactory.createConfigService(properties);
    try {
      return client.getConfig(name, "DEFAULT_GROUP", TIMEOUT_MS);
    } finally {
      client.shutDown();
    }
  }

  private static List<String> readInstances(Properties properties, String name) throws NacosException {
    NamingService client = NacosFactory.createNamingService(properties);
    try {
      return client.getAllInstances(name, false).stream().map(Instance::toInetAddr).toList();
    } finally {
      client.shutDown();
    }
  }
}
