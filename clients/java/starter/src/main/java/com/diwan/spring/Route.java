package com.diwan.spring;

import com.alibaba.cloud.nacos.NacosServiceInstance;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.RequestData;
import org.springframework.cloud.client.loadbalancer.RequestDataContext;
import org.springframework.cloud.client.loadbalancer.RetryableRequestContext;

/** The instances of a service that one HTTP call may reach. */
final class Route {
    final LaneDocument document;
    final String service;
    /** The mark that the call carries, or null. */
    final String mark;
    /** The lane of the call, or null for the base. */
    final LaneDocument.ActiveLane lane;
    private final List<LaneDocument.Member> members;

    Route(LaneDocument document, String service, String requestMark) {
        this.document = document;
        this.service = service;
        mark = document.outgoingMark(requestMark);
        lane = document.laneOf(mark);
        members = lane == null ? Collections.emptyList() : lane.members(service);
    }

    /** Returns the mark in the headers of a balancer's request or on its previous attempt, or null. */
    static String markOf(Request<?> request) {
        Object context = request == null ? null : request.getContext();
        if (context instanceof RetryableRequestContext) {
            // WebClient retries on another thread than that of the request.
            ServiceInstance previous = ((RetryableRequestContext) context).getPreviousServiceInstance();
            if (previous instanceof RoutedInstance) {
                return ((RoutedInstance) previous).route.mark;
            }
        }

        RequestData data = context instanceof RequestDataContext
                ? ((RequestDataContext) context).getClientRequest() : null;
        return data == null || data.getHeaders() == null ? null : Lane.parse(data.getHeaders().getFirst(Lane.HEADER));
    }

    /** Returns whether the call must reach a member, or fail. */
    boolean isForMember() {
        return !members.isEmpty() || lane != null && lane.isStrict;
    }

    /** Returns whether the starter has nothing to choose, mark or count. */
    boolean isUnaffected() {
        return mark == null && document.lanes.isEmpty() && document.withheld(service).isEmpty();
    }

    boolean allows(ServiceInstance instance) {
        if (isForMember()) {
            return members.stream()
                    .anyMatch(member -> member.port == instance.getPort() && member.ip.equals(instance.getHost()));
        }
        Set<Object> withheld = document.withheld(service);
        return withheld.isEmpty() || !withheld.contains(instance.getHost() + ":" + instance.getPort());
    }

    /** Creates new instances, because Spring Cloud Alibaba's balancer casts them to its own class and changes them. */
    List<ServiceInstance> members() {
        List<ServiceInstance> instances = new ArrayList<>(members.size());
        for (LaneDocument.Member member : members) {
            NacosServiceInstance instance = new NacosServiceInstance();
            instance.setServiceId(service);
            instance.setInstanceId(member.ip + "#" + member.port);
            instance.setHost(member.ip);
            instance.setPort(member.port);
            instance.setSecure(Boolean.parseBoolean(member.metadata.get("secure")));
            instance.setMetadata(member.metadata);
            instances.add(instance);
        }
        return instances;
    }

    /** Removes the withheld instances from a list of the Nacos client, unless none would remain. */
    List<ServiceInstance> preferAllowed(List<ServiceInstance> instances) {
        if (document.withheld(service).isEmpty()) {
            return instances;
        }
        List<ServiceInstance> allowed = new ArrayList<>(instances);
        allowed.removeIf(instance -> !allows(instance));
        return allowed.isEmpty() ? instances : allowed;
    }

    void record(Traffic traffic, boolean isError, long durationNs) {
        if (!document.lanes.isEmpty()) {
            traffic.record(service, lane == null ? null : lane.name, isForMember(), isError, durationNs);
        }
    }
}
