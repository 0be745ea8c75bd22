package com.diwan.spring;

import com.alibaba.cloud.nacos.NacosServiceInstance;
import java.net.URI;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.Response;

/**
 * The instance that was chosen for one call. It carries the route to the code that marks and counts the call. An
 * application can still cast it to the class of Spring Cloud Alibaba's instances.
 */
final class RoutedInstance extends NacosServiceInstance {
    final Route route;
    private final ServiceInstance instance;
    private final AtomicBoolean isInFlight = new AtomicBoolean();
    private volatile long startNs;

    RoutedInstance(ServiceInstance instance, Route route) {
        this.instance = instance;
        this.route = route;
    }

    /** Returns the instance in a balancer's response, or null if the starter has not routed the call. */
    static RoutedInstance of(Response<?> response) {
        Object instance = response == null ? null : response.getServer();
        return instance instanceof RoutedInstance ? (RoutedInstance) instance : null;
    }

    /** Returns the mark that a call to this instance carries, or null. */
    static String markOf(ServiceInstance instance) {
        return instance instanceof RoutedInstance ? ((RoutedInstance) instance).route.mark : null;
    }

    void startAttempt() {
        startNs = System.nanoTime();
        isInFlight.set(true);
    }

    void finishAttempt(Traffic traffic, boolean isError) {
        if (isInFlight.getAndSet(false)) {
            route.record(traffic, isError, System.nanoTime() - startNs);
        }
    }

    @Override
    public String getInstanceId() {
        return instance.getInstanceId();
    }

    @Override
    public String getServiceId() {
        return instance.getServiceId();
    }

    @Override
    public String getHost() {
        return instance.getHost();
    }

    @Override
    public int getPort() {
        return instance.getPort();
    }

    @Override
    public boolean isSecure() {
        return instance.isSecure();
    }

    @Override
    public URI getUri() {
        return instance.getUri();
    }

    @Override
    public Map<String, String> getMetadata() {
        return instance.getMetadata();
    }

    @Override
    public String getScheme() {
        return instance.getScheme();
    }

    /** Also equals the plain instance, because a retry removes the previous instance from a list of plain ones. */
    @Override
    public boolean equals(Object other) {
        return other instanceof ServiceInstance && getPort() == ((ServiceInstance) other).getPort()
                && getHost().equals(((ServiceInstance) other).getHost());
    }

    @Override
    public int hashCode() {
        return 31 * getHost().hashCode() + getPort();
    }

    @Override
    public String toString() {
        return instance.toString();
    }
}
