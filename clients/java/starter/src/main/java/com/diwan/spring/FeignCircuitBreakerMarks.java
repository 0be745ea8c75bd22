package com.diwan.spring;

import java.util.function.Function;
import java.util.function.Supplier;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.cloud.client.circuitbreaker.CircuitBreaker;
import org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory;
import org.springframework.cloud.client.circuitbreaker.ConfigBuilder;
import org.springframework.util.ReflectionUtils;

/** Passes the mark to the thread on which a circuit breaker runs a Feign call. */
@SuppressWarnings({"rawtypes", "unchecked"})
final class FeignCircuitBreakerMarks implements BeanPostProcessor {
    private static final String TARGETER = "org.springframework.cloud.openfeign.FeignCircuitBreakerTargeter";

    /** Replaces only Feign's reference to the factory, because applications inject that bean by its own class. */
    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        if (bean.getClass().getName().equals(TARGETER)) {
            ReflectionUtils.doWithFields(bean.getClass(), field -> {
                ReflectionUtils.makeAccessible(field);
                field.set(bean, new MarkingFactory((CircuitBreakerFactory) field.get(bean)));
            }, field -> field.getType() == CircuitBreakerFactory.class);
        }
        return bean;
    }

    private static final class MarkingFactory extends CircuitBreakerFactory {
        private final CircuitBreakerFactory factory;

        MarkingFactory(CircuitBreakerFactory factory) {
            this.factory = factory;
        }

        @Override
        public CircuitBreaker create(String id) {
            return passingMark(factory.create(id));
        }

        @Override
        public CircuitBreaker create(String id, String group) {
            return passingMark(factory.create(id, group));
        }

        @Override
        public void configureDefault(Function configuration) {
            factory.configureDefault(configuration);
        }

        @Override
        protected ConfigBuilder configBuilder(String id) {
            throw new UnsupportedOperationException("Feign does not configure circuit breakers");
        }

        private static CircuitBreaker passingMark(CircuitBreaker breaker) {
            return new CircuitBreaker() {
                @Override
                public <T> T run(Supplier<T> call, Function<Throwable, T> fallback) {
                    String mark = Lane.current();
                    return breaker.run(() -> Lane.callWith(mark, call), fallback);
                }
            };
        }
    }
}
