package com.diwan.spring;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.DisposableBean;

/** Keeps the lanes current and reports the traffic, on two background threads. */
final class NodeSession implements DisposableBean {
    private static final Log LOG = LogFactory.getLog(NodeSession.class);
    private static final int START_TIMEOUT_MS = 1500;
    private static final int POLL_WAIT_MS = 20_000;
    private static final int RESPONSE_TIMEOUT_MS = 4000;
    private static final int POLL_PAUSE_MS = 20;
    private static final int RETRY_PAUSE_MS = 1000;
    private static final int REJECTED_PAUSE_MS = 30_000;
    private static final int REPORT_INTERVAL_MS = 5000;
    private static final long DOCUMENT_LIFETIME_NS = TimeUnit.SECONDS.toNanos(60);

    private final LocalProcess process;
    private final NodeClient client;
    private final boolean isGateway;
    private final List<Thread> threads = new CopyOnWriteArrayList<>();
    private final CountDownLatch firstAttempt = new CountDownLatch(1);
    private final AtomicBoolean hasRecentChange = new AtomicBoolean();
    private volatile Runnable changeListener = () -> { };
    private volatile long respondedNs = System.nanoTime();
    private volatile boolean isClosed;
    private boolean isFailing;
    private boolean hasWarnedAboutReports;

    NodeSession(LocalProcess process, NodeClient client, boolean isGateway) {
        this.process = process;
        this.client = client;
        this.isGateway = isGateway;
    }

    /** The listener runs when the lanes change, and once more when the Nacos client must also have been notified. */
    void setChangeListener(Runnable listener) {
        changeListener = listener;
    }

    /** Waits briefly for the lanes, so that they apply to the first request. */
    void start() {
        if (client.servers.isEmpty()) {
            LOG.info("Lanes and drains are off, because the application has no address of a Nacos registry");
            return;
        }

        repeat("diwan-lanes", this::poll);
        repeat("diwan-traffic", this::report);
        try {
            firstAttempt.await(START_TIMEOUT_MS, TimeUnit.MILLISECONDS);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
    }

    @Override
    public void destroy() {
        isClosed = true;
        threads.forEach(Thread::interrupt);
    }

    /** Repeats a step, which returns the pause after it in milliseconds. */
    private void repeat(String name, Supplier<Integer> step) {
        Thread thread = new Thread(() -> {
            try {
                while (!isClosed) {
                    Thread.sleep(step.get());
                }
            } catch (InterruptedException closed) {
                Thread.currentThread().interrupt();
            }
        }, name);
        thread.setDaemon(true);
        threads.add(thread);
        thread.start();
    }

    private int poll() {
        try {
            int waitMs = process.document.version.isEmpty() || isFailing ? 0 : POLL_WAIT_MS;
            Map<String, Object> request = process.newLanesRequest(client, waitMs);

            LaneDocument document = new LaneDocument(client.post("/lanes", request, waitMs + RESPONSE_TIMEOUT_MS));
            respondedNs = System.nanoTime();
            replaceDocument(document);
            if (isFailing) {
                LOG.info("A node provides the lanes again");
            }
            isFailing = false;
            return document.version.isEmpty() ? REJECTED_PAUSE_MS : POLL_PAUSE_MS;
        } catch (IOException | RuntimeException error) {
            if (!isFailing && !isClosed) {
                LOG.warn("Cannot read the lanes, and will keep trying: " + error.getMessage());
            }
            isFailing = true;
            boolean isLasting = error instanceof NodeClient.Rejection && ((NodeClient.Rejection) error).isLasting();
            return isLasting ? REJECTED_PAUSE_MS : RETRY_PAUSE_MS;
        } finally {
            firstAttempt.countDown();
        }
    }

    private int report() {
        try {
            if (hasRecentChange.getAndSet(false)) {
                changeListener.run();
            }
            if (System.nanoTime() - respondedNs > DOCUMENT_LIFETIME_NS) {
                replaceDocument(LaneDocument.EMPTY);
            }

            Set<String> lanes = process.document.lanes.keySet();
            List<Object> calls = process.traffic.report(lanes, System.nanoTime());
            if (!lanes.isEmpty()) {
                Map<String, Object> request = process.newRequest(client);
                request.put("is_gateway", isGateway);
                request.put("calls", calls);
                client.post("/traffic", request, RESPONSE_TIMEOUT_MS);
            }
        } catch (NodeClient.Rejection rejection) {
            if (rejection.isLasting() && !hasWarnedAboutReports) {
                hasWarnedAboutReports = true;
                LOG.warn("The figures of the lanes omit this application's calls: " + rejection.getMessage());
            }
        } catch (IOException | RuntimeException error) {
            LOG.debug("Cannot report the traffic", error);
        }
        return REPORT_INTERVAL_MS;
    }

    private synchronized void replaceDocument(LaneDocument document) {
        if (!document.version.equals(process.document.version)) {
            process.document = document;
            hasRecentChange.set(true);
            changeListener.run();
        }
    }
}
