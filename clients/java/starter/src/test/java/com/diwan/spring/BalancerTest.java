package com.diwan.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import java.util.List;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.DefaultRequest;
import org.springframework.cloud.client.loadbalancer.DefaultResponse;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.client.loadbalancer.RetryableRequestContext;
import reactor.core.publisher.Mono;

/** Instances differ by port: 1 and 2 are in the base, 1 is drained, 3 is in the lane v2, and 4 has the weight 0. */
class BalancerTest {
    private static final String DOCUMENT = "{'withheld':{'stock':['h:1','h:3']},'lanes':["
            + "{'name':'v2','members':{'stock':[{'ip':'h','port':3}]}},"
            + "{'name':'idle','members':{'stock':[{'ip':'h','port':4,'weight':0}]}},"
            + "{'name':'strict','is_strict':true}]}";

    private final LocalProcess process = new LocalProcess(Fixtures.settings());

    BalancerTest() {
        process.document = Fixtures.document(DOCUMENT);
    }

    @Test
    void theMarkSelectsTheInstances() {
        assertEquals(3, choose("v2", 2, 2));
        for (String mark : Arrays.asList(null, "unknown", "idle")) {
            assertEquals(2, choose(mark, 2, 2));
        }
        assertNull(choose("strict", 2, 2));
    }

    @Test
    void aStaleListIsReadAgain() {
        assertEquals(2, choose(null, 3, 1, 2, 3));
        assertEquals(1, choose(null, 3, 1, 3));
        assertNull(choose(null, 3, 3));
    }

    @Test
    void aMemberMarksItsOwnCalls() {
        process.document = Fixtures.document("{'own_lane':'v2'," + DOCUMENT.substring(1));
        assertEquals("v2", process.outgoingMark());
        assertEquals(3, choose(null, 2, 2));
    }

    @Test
    void aRetryKeepsTheMarkAndAvoidsThePreviousInstance() {
        Route route = new Route(process.document, "stock", "v2");
        ServiceInstance previous = new RoutedInstance(route.members().get(0), route);
        assertEquals("v2", Route.markOf(new DefaultRequest<>(new RetryableRequestContext(previous))));
        assertTrue(route.members().remove(previous));
    }

    /** Returns the chosen port, if the application's balancer always returns the cached one. */
    private Integer choose(String mark, int cachedPort, int... currentPorts) {
        List<ServiceInstance> current =
                Arrays.stream(currentPorts).mapToObj(BalancerTest::instance).collect(Collectors.toList());
        LaneBalancer balancer = new LaneBalancer(
                request -> Mono.just(new DefaultResponse(instance(cachedPort))), process, "stock", Mono.just(current));
        Response<ServiceInstance> response = Lane.callWith(mark, () -> balancer.choose(null).block());
        return response.hasServer() ? response.getServer().getPort() : null;
    }

    private static ServiceInstance instance(int port) {
        return new DefaultServiceInstance("id", "stock", "h", port, false);
    }
}
