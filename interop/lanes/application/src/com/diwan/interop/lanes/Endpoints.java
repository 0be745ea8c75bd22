package com.diwan.interop.lanes;

import java.util.List;
import java.util.Map;
import org.apache.dubbo.rpc.RpcContext;
import org.springframework.core.env.Environment;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;

/** The HTTP routes. Each response names the instances that have served it, with their configuration. */
@RestController
public class Endpoints {
    private static final String MARK = "x-diwan-lane";

    private final Environment environment;
    private final String valueAtStart;
    private final Map<String, Backend> clients;

    /** The mark is the lane that the request had when it arrived. The error is that of the next hop. */
    public record Response(List<String> hops, String mark, String error) {
    }

    public Endpoints(Environment environment, RestTemplate http) {
        this.environment = environment;
        valueAtStart = environment.getRequiredProperty("lanes.value");

        if (environment.getRequiredProperty("spring.application.name").equals("front")) {
            Backend spring = () -> http.getForObject("http://back/back", Response.class).hops().get(0);
            clients = Map.of("spring", spring, "dubbo", Rpc.referenceDubbo(), "sofarpc", Rpc.referenceSofaRpc());
        } else {
            String registeredIp = environment.getRequiredProperty("spring.cloud.nacos.discovery.ip");
            Rpc.export(this::describe, registeredIp, Map.of("release", name()));
            clients = Map.of();
        }
    }

    @GetMapping("/back")
    public ResponseEntity<Response> serve(
            @RequestHeader(name = MARK, required = false) String mark, @RequestParam(defaultValue = "200") int status) {
        return ResponseEntity.status(status).body(new Response(List.of(describe()), mark, null));
    }

    /** Calls "back" once. A Dubbo call has the attachment for `lane`, if that is given. */
    @GetMapping("/front/{protocol}")
    public ResponseEntity<Response> call(
            @RequestHeader(name = MARK, required = false) String mark,
            @PathVariable String protocol,
            @RequestParam(required = false) String lane) {
        try {
            if (lane != null) {
                RpcContext.getClientAttachment().setAttachment(MARK, lane);
            }
            return ResponseEntity.ok(new Response(List.of(describe(), clients.get(protocol).describe()), mark, null));
        } catch (RuntimeException error) {
            return ResponseEntity.status(502).body(new Response(List.of(describe()), mark, error.toString()));
        } finally {
            RpcContext.removeClientAttachment();
        }
    }

    private String name() {
        return environment.getRequiredProperty("lanes.name");
    }

    private String describe() {
        return String.join(" ", name(), valueAtStart, environment.getProperty("lanes.value"));
    }
}
