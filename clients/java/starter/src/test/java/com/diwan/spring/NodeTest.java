package com.diwan.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTimeout;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.context.ApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.support.GenericApplicationContext;

/** Tests the requests to a node with servers on the loopback address. */
@Timeout(20)
class NodeTest {
    private final List<String> requests = new CopyOnWriteArrayList<>();
    private final ApplicationContext context = new GenericApplicationContext();
    private final LocalProcess process = new LocalProcess(Fixtures.settings("diwan.instance=order-1"));
    private final HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);

    NodeTest() throws IOException {
        process.setHost("10.0.0.7");
        server.start();
    }

    @AfterEach
    void stopServer() {
        server.stop(0);
    }

    @Test
    void readsTheServersOfSpringCloudOrDubbo() {
        Settings settings = Fixtures.settings("spring.cloud.nacos.server-addr=a, https://b:1/nacos,[::1]:2",
                "dubbo.registry.address=nacos://user:p@ss@c:3?backup=d,e:4&namespace=prod");
        assertEquals("[http://a:8848, https://b:1, http://[::1]:2]", new NodeClient(settings, true).servers.toString());

        NodeClient dubbo = new NodeClient(settings, false);
        assertEquals("[http://c:3, http://d:8848, http://e:4]", dubbo.servers.toString());
        assertEquals("prod", dubbo.namespace);
    }

    @Test
    void aHangingNodeDelaysStartAndStopBriefly() throws IOException {
        try (ServerSocket hanging = new ServerSocket(0, 10, InetAddress.getLoopbackAddress())) {
            NodeClient client = client(hanging.getLocalPort());
            NodeSession session = new NodeSession(process, client, false);
            assertTimeout(Duration.ofSeconds(3), session::start);
            assertTimeout(Duration.ofSeconds(3), () -> close(client, context));
            session.destroy();
        }
    }

    @Test
    void aServerWithoutTheApiIsNotAskedAgainSoon() throws InterruptedException {
        NodeSession session = new NodeSession(process, client(respond(404, "<html>")), false);
        session.start();
        Thread.sleep(1500);
        session.destroy();

        assertEquals(Collections.singletonList("/nacos/diwan/v1/lanes"), requests);
        assertSame(LaneDocument.EMPTY, process.document);
    }

    @Test
    void theNextServerIsTriedAfterAFailure() throws IOException {
        int port = respond(200, "{}");
        try (ServerSocket hanging = new ServerSocket(0, 10, InetAddress.getLoopbackAddress())) {
            for (int round = 0; round < 8; round++) {
                assertTrue(client(hanging.getLocalPort(), port).post("/traffic", "", 200).isEmpty());
            }
        }
    }

    @Test
    void theLastInstanceStopsAfterOneRequestAndAChildContextSendsNone() {
        NodeClient client = client(respond(409, "{\"error\":\"the last instance\"}"));
        acceptProbes();
        close(client, new GenericApplicationContext());
        assertTrue(requests.isEmpty());

        close(client, context);
        assertEquals(Collections.singletonList("/nacos/diwan/v1/instances/order-1@10.0.0.7/drain"), requests);
    }

    @Test
    void anEndlessDrainEndsAtTheTimeout() {
        acceptProbes();
        close(client(respond(200, "{\"state\":\"draining\"}")), context);
        assertTrue(requests.size() > 1);
    }

    @Test
    void aSlowDrainOnAResponsiveNodeIsAwaited() {
        acceptProbes();
        server.createContext("/", exchange -> {
            LockSupport.parkNanos(TimeUnit.SECONDS.toNanos(3));
            requests.add("finished");
            exchange.close();
        });
        close(client(server.getAddress().getPort()), context);
        assertFalse(requests.isEmpty());
    }

    private void acceptProbes() {
        server.createContext("/nacos/diwan/v1/lanes", exchange -> {
            exchange.sendResponseHeaders(200, 2);
            exchange.getResponseBody().write(new byte[] {'{', '}'});
            exchange.close();
        });
    }

    private void close(NodeClient client, ApplicationContext closed) {
        new ShutdownDrain(context, Fixtures.settings("diwan.drain.timeout=1s"), process, client)
                .onApplicationEvent(new ContextClosedEvent(closed));
    }

    /** Returns the port of a server that always sends this response. */
    private int respond(int status, String body) {
        server.createContext("/", exchange -> {
            requests.add(exchange.getRequestURI().getPath());
            exchange.sendResponseHeaders(status, body.length());
            exchange.getResponseBody().write(body.getBytes(StandardCharsets.UTF_8));
            exchange.close();
        });
        return server.getAddress().getPort();
    }

    private static NodeClient client(int... ports) {
        String servers = Arrays.stream(ports).mapToObj(port -> "127.0.0.1:" + port).collect(Collectors.joining(","));
        return new NodeClient(Fixtures.settings("spring.cloud.nacos.server-addr=" + servers), true);
    }
}
