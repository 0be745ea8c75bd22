package com.diwan.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import jakarta.servlet.http.HttpServletRequest;
import java.io.IOException;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;

class LaneTest {
    @Test
    void onlyALaneNameIsAMark() {
        assertEquals("v2-a", Lane.parse("v2-a"));
        for (Object value : Arrays.asList(null, 7, "", "V2", "v2\r\nx: y", "a,b", String.format("%033d", 0))) {
            assertNull(Lane.parse(value));
        }
    }

    @Test
    void anExecutorKeepsItsDecoratorAndLeaksNoMark() throws Exception {
        AtomicInteger decorations = new AtomicInteger();
        ThreadPoolTaskExecutor executor = new ThreadPoolTaskExecutor();
        executor.setTaskDecorator(task -> {
            decorations.incrementAndGet();
            return task;
        });
        new TaskExecutorMarks().postProcessBeforeInitialization(executor, "executor");
        executor.initialize();

        assertEquals("v2", Lane.callWith("v2", () -> executor.submit(Lane::current)).get());
        assertNull(executor.submit(Lane::current).get());
        assertEquals(2, decorations.get());
        executor.shutdown();
    }

    @Test
    void aServletGatewayRemovesTheMark() throws Exception {
        Object request = Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {HttpServletRequest.class},
                (proxy, method, arguments) -> method.getName().equals("getHeader")
                        ? "v2" : Collections.enumeration(Arrays.asList("X-Diwan-Lane", "Host")));

        new JakartaMarkFilter(true).doFilter((HttpServletRequest) request, null, (filtered, response) -> {
            HttpServletRequest unmarked = (HttpServletRequest) filtered;
            assertNull(Lane.current());
            assertNull(unmarked.getHeader("X-DIWAN-LANE"));
            assertEquals(Collections.singletonList("Host"), Collections.list(unmarked.getHeaderNames()));
        });
    }

    @Test
    void aFailingTaskRestoresTheMark() {
        Callable<String> failing = () -> {
            throw new IOException(Lane.current());
        };
        Callable<String> wrapped = Lane.callWith("v2", () -> Lane.wrap(failing));
        assertEquals("v2", assertThrows(IOException.class, wrapped::call).getMessage());
        assertNull(Lane.current());
    }
}
