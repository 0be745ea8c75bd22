package com.diwan.spring;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.springframework.beans.factory.DisposableBean;

/** This process as the nodes know it, with the state that all of its calls share. */
final class LocalProcess implements DisposableBean {
    /** The process of the application context that has started last. Dubbo's extensions cannot be given a bean. */
    private static final AtomicReference<LocalProcess> CURRENT = new AtomicReference<>();

    final Identity identity;
    final Traffic traffic = new Traffic();
    volatile LaneDocument document = LaneDocument.EMPTY;
    /** The address that Spring Cloud or Dubbo registers, as soon as it is known. */
    private volatile String host;
    private final Settings settings;

    LocalProcess(Settings settings) {
        this.settings = settings;
        identity = new Identity(settings, null);
        CURRENT.set(this);
    }

    /** Returns null if the starter is disabled. */
    static LocalProcess current() {
        return CURRENT.get();
    }

    @Override
    public void destroy() {
        CURRENT.compareAndSet(this, null);
    }

    /** Returns the mark for a call from this thread, or null. */
    String outgoingMark() {
        return document.outgoingMark(Lane.current());
    }

    void setHost(String registeredHost) {
        host = registeredHost;
    }

    void setHostIfUnknown(String registeredHost) {
        if (host == null) {
            host = registeredHost;
        }
    }

    String host() throws UnknownHostException {
        return host == null ? InetAddress.getLocalHost().getHostAddress() : host;
    }

    Map<String, Object> newLanesRequest(NodeClient client, int waitMs) throws UnknownHostException {
        Map<String, Object> request = newRequest(client);
        request.put("version", document.version);
        request.put("wait_ms", waitMs);
        return request;
    }

    /** Returns the body of a request that so far describes only the process. */
    Map<String, Object> newRequest(NodeClient client) throws UnknownHostException {
        Integer port = settings.port(Settings.DISCOVERY + "port", "local.server.port", "server.port");
        Map<String, Object> process = new LinkedHashMap<>();
        process.put("namespace", client.namespace);
        process.put("group", client.group);
        process.put("service", identity.application);
        process.put("host", host());
        process.put("port", port != null && port > 0 ? port : null);
        process.put("labels", identity.labels());

        Map<String, Object> request = new LinkedHashMap<>();
        request.put("process", process);
        return request;
    }
}
