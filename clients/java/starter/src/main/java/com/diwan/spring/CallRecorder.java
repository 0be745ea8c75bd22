package com.diwan.spring;

import java.lang.reflect.Method;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.CompletionContext;
import org.springframework.cloud.client.loadbalancer.LoadBalancerLifecycle;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.client.loadbalancer.ResponseData;
import org.springframework.util.ReflectionUtils;

/** Counts each attempt of a load-balanced HTTP call. */
final class CallRecorder implements LoadBalancerLifecycle<Object, Object, ServiceInstance> {
    // The status has another type since Spring 6, and only older releases have the raw one.
    private static final Method STATUS = ReflectionUtils.findMethod(ResponseData.class, "getHttpStatus");
    private static final Method STATUS_VALUE = ReflectionUtils.findMethod(STATUS.getReturnType(), "value");
    private static final Method RAW_STATUS = ReflectionUtils.findMethod(ResponseData.class, "getRawHttpStatus");

    private final Traffic traffic;

    CallRecorder(Traffic traffic) {
        this.traffic = traffic;
    }

    @Override
    public void onStart(Request<Object> request) {
    }

    @Override
    public void onStartRequest(Request<Object> request, Response<ServiceInstance> response) {
        RoutedInstance instance = RoutedInstance.of(response);
        if (instance != null) {
            instance.startAttempt();
        }
    }

    @Override
    public void onComplete(CompletionContext<Object, ServiceInstance, Object> completion) {
        RoutedInstance instance = RoutedInstance.of(completion.getLoadBalancerResponse());
        if (instance != null) {
            boolean hasResponse = completion.status() == CompletionContext.Status.SUCCESS;
            instance.finishAttempt(traffic, !hasResponse || isServerError(completion.getClientResponse()));
        }
    }

    private static boolean isServerError(Object response) {
        if (!(response instanceof ResponseData)) {
            return false;
        }

        Object status = ReflectionUtils.invokeMethod(STATUS, response);
        Object code = null;
        if (status != null) {
            code = ReflectionUtils.invokeMethod(STATUS_VALUE, status);
        } else if (RAW_STATUS != null) {
            code = ReflectionUtils.invokeMethod(RAW_STATUS, response);
        }
        return code != null && (Integer) code >= 500;
    }
}
