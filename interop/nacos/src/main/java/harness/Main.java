package harness;

import java.util.Set;

public final class Main {
  public static void main(String[] args) throws Exception {
    String command = args.length == 0 ? "" : args[0];
    Options options = Options.parse(args);
    boolean passed = switch (command) {
      case "check" -> {
        Suite suite = new Suite(options);
        ConfigCheck.add(suite);
        NamingCheck.add(suite);
        HttpCheck.add(suite);
        yield suite.run(Set.of(options.text("skip", "").split(",")));
      }
      case "apollo" -> ApolloCheck.run(options);
      case "sofa" -> SofaCheck.run(options);
      case "bench" -> Bench.run(options);
      case "dubbo" -> DubboCheck.run(options);
      case "migrate" -> MigrateCheck.run(options);
      case "starts" -> Starts.run(options);
      default -> {
        System.err.println("check|apollo|sofa|dubbo|migrate|starts|bench --server HOST:8848 ...");
        yield false;
      }
    };
    System.out.flush();
    Runtime.getRuntime().halt(passed ? 0 : 1); // the clients leave threads behind
  }
}
