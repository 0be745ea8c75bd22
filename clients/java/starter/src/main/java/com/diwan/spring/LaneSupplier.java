package com.diwan.spring;

import java.util.List;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.loadbalancer.core.DelegatingServiceInstanceListSupplier;
import org.springframework.cloud.loadbalancer.core.ServiceInstanceListSupplier;
import reactor.core.publisher.Flux;

/** Gives a balancer the instances of the call's lane, so that its own algorithm chooses among them. */
@SuppressWarnings("rawtypes")
final class LaneSupplier extends DelegatingServiceInstanceListSupplier {
    private final LocalProcess process;
    private final String service;

    LaneSupplier(ServiceInstanceListSupplier delegate, LocalProcess process, String service) {
        super(delegate);
        this.process = process;
        this.service = service;
    }

    static boolean isPartOf(ServiceInstanceListSupplier supplier) {
        return supplier instanceof LaneSupplier || supplier instanceof DelegatingServiceInstanceListSupplier
                && isPartOf(((DelegatingServiceInstanceListSupplier) supplier).getDelegate());
    }

    /** Filters nothing, because a caller without a request may cache the list for the calls of all lanes. */
    @Override
    public Flux<List<ServiceInstance>> get() {
        return getDelegate().get();
    }

    @Override
    public Flux<List<ServiceInstance>> get(Request request) {
        Route route = new Route(process.document, service, Lane.current());
        if (route.isForMember()) {
            return Flux.just(route.members());
        }
        Flux<List<ServiceInstance>> instances = getDelegate().get(request);
        return route.isUnaffected() ? instances : instances.map(route::preferAllowed);
    }
}
