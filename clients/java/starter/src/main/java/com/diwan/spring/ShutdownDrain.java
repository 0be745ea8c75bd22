package com.diwan.spring;

import java.net.URLEncoder;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.PriorityOrdered;

/** Drains the process when its application context closes, before any other listener stops a part of it. */
final class ShutdownDrain implements ApplicationListener<ContextClosedEvent>, PriorityOrdered {
    private static final Log LOG = LogFactory.getLog(ShutdownDrain.class);
    private static final String DUBBO_HOOK_PROPERTY = "dubbo.shutdownHook.listenIgnore";
    private static final int PROBE_TIMEOUT_MS = 2000;
    private static final int RESPONSE_TIMEOUT_MS = 10_000;
    private static final int POLL_PAUSE_MS = 500;

    private final ApplicationContext context;
    private final LocalProcess process;
    private final NodeClient client;
    private final boolean isEnabled;
    private final Duration timeout;
    private final Duration cacheTime;

    ShutdownDrain(ApplicationContext context, Settings settings, LocalProcess process, NodeClient client) {
        this.context = context;
        this.process = process;
        this.client = client;
        isEnabled = settings.isOn("diwan.drain.enabled") && !client.servers.isEmpty();
        timeout = settings.duration("diwan.drain.timeout", Duration.ofSeconds(45));
        cacheTime = settings.duration("diwan.drain.cache-time", null);
    }

    /** Leaves Dubbo's shutdown to Spring. Dubbo's own hook would run during the drain, and stop it after 10 s. */
    static void disableDubboHook(Settings settings) {
        boolean isStoppedBySpring = settings.isOn("spring.main.register-shutdown-hook")
                && Settings.hasClass("org.apache.dubbo.spring.boot.autoconfigure.DubboAutoConfiguration");
        if (isStoppedBySpring && settings.isOn("diwan.drain.enabled")) {
            System.getProperties().putIfAbsent(DUBBO_HOOK_PROPERTY, "true");
        }
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    /** Overrides a method of Spring 6.1, so that an asynchronous multicaster also waits for the drain. */
    public boolean supportsAsyncExecution() {
        return false;
    }

    @Override
    public void onApplicationEvent(ContextClosedEvent event) {
        // The events of child contexts also arrive here.
        if (!isEnabled || event.getApplicationContext() != context) {
            return;
        }

        try {
            drain();
        } catch (ExecutionException failure) {
            LOG.warn("Stopping without a finished drain: " + failure.getCause().getMessage());
        } catch (TimeoutException silence) {
            LOG.warn("Stopping without a finished drain: no node has responded in time");
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
    }

    /** Polls with short requests, because a long one could not tell a waiting node from a hanging one. */
    private void drain() throws ExecutionException, TimeoutException, InterruptedException {
        long startNs = System.nanoTime();
        Map<String, Object> status = requestDrain();
        LOG.info("Draining " + status.get("instance"));

        while ("draining".equals(status.get("state"))) {
            long remainingMs = timeout.minusNanos(System.nanoTime() - startNs).toMillis();
            if (remainingMs <= 0) {
                LOG.warn("Stopping after diwan.drain.timeout, while the drain waits for " + status.get("waiting"));
                return;
            }
            Thread.sleep(Math.min(remainingMs, pauseMs(status)));
            status = requestDrain();
        }

        if (Boolean.TRUE.equals(status.get("is_incomplete"))) {
            LOG.warn("The drain is incomplete: " + status.get("warnings"));
        } else {
            LOG.info("Drained " + status.get("instance"));
        }
    }

    /** Skips half of the callers' remaining cache time, because each request is a line in the audit log. */
    private static long pauseMs(Map<String, Object> status) {
        for (Object item : Json.asArray(status.get("waiting"))) {
            Map<String, Object> wait = Json.asObject(item);
            if ("caller_caches".equals(wait.get("kind"))) {
                return Math.max(POLL_PAUSE_MS, ((Number) wait.get("count")).longValue() * POLL_PAUSE_MS);
            }
        }
        return 2 * POLL_PAUSE_MS;
    }

    /** Probes first, because a busy cluster may need longer for a drain than a hanging node may delay the stop. */
    private Map<String, Object> requestDrain() throws ExecutionException, TimeoutException, InterruptedException {
        // If one of several nodes hangs, the next one needs a part of the time.
        int nodeTimeoutMs = client.servers.size() == 1 ? PROBE_TIMEOUT_MS : PROBE_TIMEOUT_MS * 2 / 3;
        await(PROBE_TIMEOUT_MS, () -> client.post("/lanes", process.newLanesRequest(client, 0), nodeTimeoutMs));

        return await(RESPONSE_TIMEOUT_MS, () -> {
            String instance = URLEncoder.encode(process.identity.name + "@" + process.host(), "UTF-8");
            String query = cacheTime == null ? "" : "?cache_ms=" + cacheTime.toMillis();
            String path = "/instances/" + instance.replace("+", "%20") + "/drain" + query;
            return client.post(path, process.newRequest(client), RESPONSE_TIMEOUT_MS);
        });
    }

    /** Sends a request from another thread, because no timeout of a socket covers a name lookup. */
    private static <T> T await(int timeoutMs, Callable<T> request)
            throws ExecutionException, TimeoutException, InterruptedException {
        FutureTask<T> response = new FutureTask<>(request);
        Thread sender = new Thread(response, "diwan-drain");
        sender.setDaemon(true);
        sender.start();
        return response.get(timeoutMs, TimeUnit.MILLISECONDS);
    }
}
