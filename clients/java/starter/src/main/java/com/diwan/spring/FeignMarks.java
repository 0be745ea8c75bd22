package com.diwan.spring;

import feign.RequestInterceptor;
import feign.RequestTemplate;
import feign.Target;
import org.springframework.cloud.openfeign.FeignClient;

/** Adds the mark to the requests of load-balanced Feign clients. */
final class FeignMarks implements RequestInterceptor {
    private final LocalProcess process;

    FeignMarks(LocalProcess process) {
        this.process = process;
    }

    @Override
    public void apply(RequestTemplate request) {
        String mark = process.outgoingMark();
        if (mark != null && isLoadBalanced(request.feignTarget()) && !request.headers().containsKey(Lane.HEADER)) {
            request.header(Lane.HEADER, mark);
        }
    }

    /** Spring Cloud derives the URL of a load-balanced client from its name. */
    private static boolean isLoadBalanced(Target<?> target) {
        if (target == null || target instanceof Target.EmptyTarget) {
            return false;
        }
        FeignClient declaration = target.type().getAnnotation(FeignClient.class);
        // A placeholder can resolve to an empty URL.
        boolean hasFixedUrl = declaration != null && declaration.url().contains("://")
                && !declaration.url().startsWith("${");

        String origin = target.name().contains("://") ? target.name() : "http://" + target.name();
        return !hasFixedUrl && (target.url().equals(origin) || target.url().startsWith(origin + "/"));
    }
}
