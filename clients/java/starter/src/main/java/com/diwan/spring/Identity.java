package com.diwan.spring;

import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.UUID;

/** The name and the labels of this process. */
final class Identity {
    static final String INSTANCE = "diwan.instance";
    static final String PROCESS = "diwan.process";
    static final String PORTS = "diwan.ports";

    private static final String PROCESS_ID = UUID.randomUUID().toString().replace("-", "");
    private static final int DEFAULT_SERVER_PORT = 8080;

    final String application;
    final String name;
    /** Whether the name is derived from a port that another process at this address could also have configured. */
    final boolean hasRandomPort;
    /** The labels that the user has set, without those that start with "diwan.". */
    final Map<String, String> userLabels;

    /** Derives the identity. An earlier one, which can be null, keeps its name because a connection may have it. */
    Identity(Settings settings, Identity earlier) {
        application = Objects.toString(
                settings.first(Settings.DISCOVERY + "service", "spring.application.name", "dubbo.application.name"),
                "application");
        userLabels = settings.map(Settings.DISCOVERY + "metadata");
        userLabels.putAll(settings.map("diwan.labels"));

        String chosenName = findChosenName(settings, userLabels);
        userLabels.keySet().removeIf(key -> key.startsWith("diwan."));

        Integer port = findPort(settings);
        hasRandomPort = port == null || port <= 0;
        if (chosenName != null) {
            name = chosenName;
        } else if (earlier != null && earlier.isStillValidFor(application, hasRandomPort)) {
            name = earlier.name;
        } else {
            String suffix = hasRandomPort ? PROCESS_ID.substring(0, 8) : port.toString();
            name = application.replaceAll("[^\\p{L}\\p{Nd}_.-]", "-") + "-" + suffix;
        }
    }

    /** Parses KEY=VALUE pairs. The text can be null. */
    static Map<String, String> parseLabels(String text, String separator) {
        Map<String, String> labels = new LinkedHashMap<>();
        for (String pair : Objects.toString(text, "").split(separator)) {
            String[] parts = pair.split("=", 2);
            if (parts.length == 2) {
                labels.put(parts[0].trim(), parts[1].trim());
            }
        }
        return labels;
    }

    Map<String, String> labels() {
        return labelsWithPrefix("");
    }

    /** Returns the labels for Dubbo, which would treat a bare label such as "version" as a setting of the service. */
    Map<String, String> dubboLabels() {
        return labelsWithPrefix("diwan.label.");
    }

    private Map<String, String> labelsWithPrefix(String prefix) {
        Map<String, String> labels = new TreeMap<>();
        userLabels.forEach((key, value) -> labels.put(prefix + key, value));
        labels.put(INSTANCE, name);
        labels.put(PROCESS, PROCESS_ID);
        return labels;
    }

    private boolean isStillValidFor(String laterApplication, boolean isLaterPortRandom) {
        return application.equals(laterApplication) && (hasRandomPort || !isLaterPortRandom);
    }

    private static String findChosenName(Settings settings, Map<String, String> labels) {
        List<String> names = Arrays.asList(
                settings.first(INSTANCE),
                labels.get(INSTANCE),
                ConnectionLabels.chosenByUser().get(INSTANCE),
                parseLabels(settings.first("dubbo.labels"), ";").get(INSTANCE),
                settings.map("dubbo.provider.parameters").get(INSTANCE),
                parseLabels(System.getProperty("rocketmq.client.name"), ",").get(INSTANCE));
        return names.stream().filter(Objects::nonNull).findFirst().orElse(null);
    }

    private static Integer findPort(Settings settings) {
        boolean hasWebFramework = Settings.hasClass("org.springframework.web.servlet.DispatcherServlet")
                || Settings.hasClass("org.springframework.web.reactive.DispatcherHandler");
        boolean isServerOff = "none".equalsIgnoreCase(settings.first("spring.main.web-application-type"))
                // Spring Cloud turns the server off while it reads bootstrap.yml.
                && !"bootstrap".equals(settings.first("spring.config.name"));
        if (isServerOff) {
            // A task that is started from a server's JAR must not get the server's name.
            return settings.port("dubbo.protocol.port");
        }

        Integer port = settings.port(Settings.DISCOVERY + "port", "server.port", "dubbo.protocol.port");
        return port == null && hasWebFramework ? Integer.valueOf(DEFAULT_SERVER_PORT) : port;
    }
}
