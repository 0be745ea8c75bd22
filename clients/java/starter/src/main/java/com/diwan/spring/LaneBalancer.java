package com.diwan.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.DefaultResponse;
import org.springframework.cloud.client.loadbalancer.EmptyResponse;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.loadbalancer.core.ReactorServiceInstanceLoadBalancer;
import reactor.core.publisher.Mono;

/** Passes the mark to the application's balancer, and corrects its choice if that is outside the call's route. */
@SuppressWarnings("rawtypes")
final class LaneBalancer implements ReactorServiceInstanceLoadBalancer {
    private final ReactorServiceInstanceLoadBalancer balancer;
    private final LocalProcess process;
    private final String service;
    private final Mono<List<ServiceInstance>> uncachedInstances;

    LaneBalancer(ReactorServiceInstanceLoadBalancer balancer, LocalProcess process, String service,
            Mono<List<ServiceInstance>> uncachedInstances) {
        this.balancer = balancer;
        this.process = process;
        this.service = service;
        this.uncachedInstances = uncachedInstances;
    }

    @Override
    public Mono<Response<ServiceInstance>> choose(Request request) {
        String ownMark = Route.markOf(request);
        String threadMark = Lane.current();
        return Mono.deferContextual(context -> {
            String mark = ownMark == null ? Lane.parse(context.getOrDefault(Lane.HEADER, threadMark)) : ownMark;
            Route route = new Route(process.document, service, mark);

            Mono<Response<ServiceInstance>> choice = Lane.callWith(mark, () -> balancer.choose(request));
            return route.isUnaffected() ? choice : choice.flatMap(response -> verify(response, route));
        });
    }

    private Mono<Response<ServiceInstance>> verify(Response<ServiceInstance> response, Route route) {
        if (response.hasServer() && route.allows(response.getServer())) {
            return Mono.just(respond(response.getServer(), route));
        }
        if (route.isForMember()) {
            return Mono.just(respond(chooseAny(route.members()), route));
        }
        if (!response.hasServer()) {
            return Mono.just(respond(null, route));
        }

        return uncachedInstances.map(instances -> {
            List<ServiceInstance> candidates = new ArrayList<>(route.preferAllowed(instances));
            candidates.removeIf(other -> route.document.isMemberOfOtherLane(service, other.getHost(), other.getPort()));
            return respond(chooseAny(candidates), route);
        });
    }

    private Response<ServiceInstance> respond(ServiceInstance instance, Route route) {
        if (instance == null) {
            route.record(process.traffic, true, 0);
            return new EmptyResponse();
        }
        return new DefaultResponse(new RoutedInstance(instance, route));
    }

    private static ServiceInstance chooseAny(List<ServiceInstance> instances) {
        return instances.isEmpty() ? null : instances.get(ThreadLocalRandom.current().nextInt(instances.size()));
    }
}
