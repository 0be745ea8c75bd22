package com.diwan.spring;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;

/** Times calls in two application contexts, of which one has the starter. No call uses the network. */
public final class Benchmark {
    private static final int WARM_UP_ROUNDS = 60;
    private static final int ROUNDS = 101;
    private static final int CALLS_PER_ROUND = 500;
    private static final String LANES = """
            {"version": "1", "withheld": {"stock": ["10.0.0.8:80", "10.0.0.9:80"]},
             "lanes": [{"name": "v2", "entry": {"source": "header", "name": "x-user", "percent": 100},
                        "members": {"stock": [{"ip": "10.0.0.8", "port": 80}, {"ip": "10.0.0.9", "port": 80}]}}]}""";

    private Benchmark() {
    }

    public static void main(String[] arguments) throws IOException {
        int nodePort = startNode();
        Map<String, Runnable> without = start(false, nodePort).getBean(Calls.class).byClient();
        Map<String, Runnable> with = start(true, nodePort).getBean(Calls.class).byClient();

        System.out.printf("%-14s %-10s %10s %10s %10s%n", "client", "call", "without", "with", "added (us)");
        for (String client : with.keySet()) {
            for (boolean isMarked : new boolean[] {true, false}) {
                Lane.swap(isMarked ? "v2" : null);
                with.get(client).run();
                if (!Calls.lastHost.matches(isMarked ? "10.0.0.[89]" : "10.0.0.[1-4]")) {
                    throw new IllegalStateException(client + " has called " + Calls.lastHost);
                }
                compare(String.format("%-14s %-10s", client, isMarked ? "marked" : "unmarked"),
                        without.get(client), with.get(client));
            }
        }
        System.exit(0);
    }

    private static void compare(String name, Runnable without, Runnable with) {
        double[] withoutUs = new double[ROUNDS];
        double[] withUs = new double[ROUNDS];
        for (int round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
            withoutUs[Math.max(round, 0)] = timeUs(without);
            withUs[Math.max(round, 0)] = timeUs(with);
        }

        double before = median(withoutUs);
        double after = median(withUs);
        System.out.printf("%s %10.1f %10.1f %10.1f%n", name, before, after, after - before);
    }

    private static double timeUs(Runnable call) {
        long startNs = System.nanoTime();
        for (int count = 0; count < CALLS_PER_ROUND; count++) {
            call.run();
        }
        return (System.nanoTime() - startNs) / 1000.0 / CALLS_PER_ROUND;
    }

    private static double median(double[] values) {
        Arrays.sort(values);
        return values[values.length / 2];
    }

    private static ApplicationContext start(boolean hasStarter, int nodePort) {
        SpringApplicationBuilder application = new SpringApplicationBuilder(Calls.class).properties(
                "diwan.enabled=" + hasStarter, "diwan.drain.enabled=false", "server.port=0", "logging.level.root=error",
                "spring.main.banner-mode=off", "dubbo.registry.address=nacos://127.0.0.1:" + nodePort,
                "spring.cloud.nacos.discovery.enabled=false", "spring.cloud.gateway.routes[0].uri=lb://stock",
                "spring.cloud.gateway.routes[0].predicates[0]=Path=/**");
        for (int index = 0; index < 4; index++) {
            String instance = "spring.cloud.discovery.client.simple.instances.stock[" + index + "]";
            application.properties(instance + ".uri=http://10.0.0." + (index + 1) + ":80");
        }
        return application.run();
    }

    /** Serves one lane with two members. */
    private static int startNode() throws IOException {
        HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        node.setExecutor(task -> new Thread(task).start());
        node.createContext("/", exchange -> {
            String request = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
            if (request.contains("\"version\":\"1\"")) {
                LockSupport.parkNanos(TimeUnit.SECONDS.toNanos(10));
            }
            exchange.sendResponseHeaders(200, LANES.length());
            exchange.getResponseBody().write(LANES.getBytes(StandardCharsets.UTF_8));
            exchange.close();
        });
        node.start();
        return node.getAddress().getPort();
    }
}
