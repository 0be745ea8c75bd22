package com.diwan.spring;

import java.lang.reflect.Method;
import java.net.URI;
import java.security.Principal;
import java.util.Collections;
import java.util.Map;
import java.util.StringJoiner;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.filter.ReactiveLoadBalancerClientFilter;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.core.Ordered;
import org.springframework.http.HttpHeaders;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/** Applies the entry rules in Spring Cloud Gateway, after the authentication and just before the balancer. */
final class GatewayEntryFilter implements GlobalFilter, Ordered {
    private final LocalProcess process;

    GatewayEntryFilter(LocalProcess process) {
        this.process = process;
    }

    @Override
    public int getOrder() {
        return ReactiveLoadBalancerClientFilter.LOAD_BALANCER_CLIENT_FILTER_ORDER - 1;
    }

    @Override
    public Mono<Void> filter(ServerWebExchange exchange, GatewayFilterChain chain) {
        LaneDocument document = process.document;
        if (document.lanes.isEmpty() || !isLoadBalanced(exchange)) {
            return chain.filter(exchange);
        }
        if (!document.hasClaimEntry()) {
            return enter(document, Collections.emptyMap(), exchange, chain);
        }

        return exchange.getPrincipal()
                .map(GatewayEntryFilter::verifiedClaims)
                .defaultIfEmpty(Collections.emptyMap())
                .flatMap(claims -> enter(document, claims, exchange, chain));
    }

    private Mono<Void> enter(
            LaneDocument document, Map<?, ?> claims, ServerWebExchange exchange, GatewayFilterChain chain) {
        ServerHttpRequest request = exchange.getRequest();
        String mark = document.outgoingMark(document.selectLane(entry -> readValue(entry, request, claims)));
        ServerWebExchange marked = mark == null
                ? exchange : exchange.mutate().request(request.mutate().header(Lane.HEADER, mark).build()).build();

        // The gateway reports no completion if a circuit breaker or the caller abandons the request.
        return chain.filter(marked).doOnCancel(() -> {
            RoutedInstance instance = RoutedInstance.of(
                    exchange.getAttribute(ServerWebExchangeUtils.GATEWAY_LOADBALANCER_RESPONSE_ATTR));
            if (instance != null) {
                instance.finishAttempt(process.traffic, true);
            }
        });
    }

    private static boolean isLoadBalanced(ServerWebExchange exchange) {
        URI url = exchange.getAttribute(ServerWebExchangeUtils.GATEWAY_REQUEST_URL_ATTR);
        String schemePrefix = exchange.getAttribute(ServerWebExchangeUtils.GATEWAY_SCHEME_PREFIX_ATTR);
        return url != null && ("lb".equals(url.getScheme()) || "lb".equals(schemePrefix));
    }

    private static String readValue(EntryRule entry, ServerHttpRequest request, Map<?, ?> claims) {
        switch (String.valueOf(entry.source)) {
            case "header":
                return request.getHeaders().getFirst(entry.name);
            case "cookie":
                return EntryValues.cookie(cookies(request), entry.name);
            case "claim":
                return EntryValues.claim(claims, entry.name);
            case "address":
                return EntryValues.address(request.getRemoteAddress());
            default:
                return null;
        }
    }

    /** Joins the headers, because an HTTP/2 client can send one for each cookie. */
    private static String cookies(ServerHttpRequest request) {
        StringJoiner cookies = new StringJoiner(";");
        request.getHeaders().forEach((name, values) -> {
            if (HttpHeaders.COOKIE.equalsIgnoreCase(name)) {
                values.forEach(cookies::add);
            }
        });
        return cookies.toString();
    }

    /** Returns the claims of a bearer token that Spring Security has authenticated. Any other principal has none. */
    static Map<?, ?> verifiedClaims(Principal principal) {
        Method isAuthenticated = ReflectionUtils.findMethod(principal.getClass(), "isAuthenticated");
        Method attributes = ReflectionUtils.findMethod(principal.getClass(), "getTokenAttributes");
        if (isAuthenticated == null || attributes == null) {
            return Collections.emptyMap();
        }

        ReflectionUtils.makeAccessible(isAuthenticated);
        ReflectionUtils.makeAccessible(attributes);
        boolean isVerified = Boolean.TRUE.equals(ReflectionUtils.invokeMethod(isAuthenticated, principal));
        Object claims = isVerified ? ReflectionUtils.invokeMethod(attributes, principal) : null;
        return claims instanceof Map ? (Map<?, ?>) claims : Collections.emptyMap();
    }
}
