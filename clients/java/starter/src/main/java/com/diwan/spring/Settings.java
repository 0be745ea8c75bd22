package com.diwan.spring;

import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/** Reads the application's properties. It also works before Spring has loaded all of them. */
final class Settings {
    static final String DISCOVERY = "spring.cloud.nacos.discovery.";

    private final Binder binder;

    Settings(Binder binder) {
        this.binder = binder;
    }

    Settings(Environment environment) {
        this(Binder.get(environment));
    }

    /** Returns whether this is the environment in which Spring Cloud reads bootstrap.yml. */
    static boolean isBootstrap(ConfigurableEnvironment environment) {
        return environment.getPropertySources().contains("bootstrap");
    }

    static boolean hasClass(String name) {
        return ClassUtils.isPresent(name, Settings.class.getClassLoader());
    }

    /** Returns the first of these properties that has a value, or null. */
    String first(String... names) {
        for (String name : names) {
            String value = binder.bind(name, String.class).orElse("").trim();
            if (isResolved(value)) {
                return value;
            }
        }
        return null;
    }

    /** Returns the first of these properties that has a value, or null if that is not a number. */
    Integer port(String... names) {
        String value = first(names);
        return value != null && value.matches("-?[0-9]{1,5}") ? Integer.valueOf(value) : null;
    }

    boolean isOn(String name) {
        return !"false".equalsIgnoreCase(first(name));
    }

    Duration duration(String name, Duration defaultValue) {
        return binder.bind(name, Duration.class).orElse(defaultValue);
    }

    Map<String, String> map(String name) {
        Bindable<Map<String, String>> type = Bindable.mapOf(String.class, String.class);
        Map<String, String> entries = new TreeMap<>(binder.bind(name, type).orElse(Collections.emptyMap()));
        entries.values().removeIf(value -> !isResolved(value));
        return entries;
    }

    private static boolean isResolved(String value) {
        return !value.isEmpty() && !value.contains("${");
    }
}
