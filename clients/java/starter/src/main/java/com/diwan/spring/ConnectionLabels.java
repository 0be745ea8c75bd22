package com.diwan.spring;

import java.util.Map;
import java.util.Objects;
import java.util.StringJoiner;
import java.util.regex.Pattern;

/** Labels the connections of Nacos' configuration clients, which read a system property when they are created. */
final class ConnectionLabels {
    static final String PROPERTY = "nacos.app.conn.labels";

    /** The client drops a label with any other key or value, and a separator would corrupt the list. */
    private static final Pattern VALID_TEXT = Pattern.compile("[\\p{L}\\p{Nd}_.-]{1,128}");

    private static String usersValue;
    private static String writtenValue;
    /** The identity with which a client may already have connected. */
    private static Identity announced;

    private ConnectionLabels() {
    }

    static synchronized Map<String, String> chosenByUser() {
        String value = System.getProperty(PROPERTY);
        if (!Objects.equals(value, writtenValue)) {
            usersValue = value;
        }

        Map<String, String> labels = Identity.parseLabels(System.getenv("nacos_app_conn_labels"), ",");
        labels.putAll(Identity.parseLabels(usersValue, ","));
        return labels;
    }

    /** Sets the labels from the properties that are loaded so far, and returns the identity. */
    static synchronized Identity update(Settings settings) {
        Identity identity = new Identity(settings, announced);
        Map<String, String> labels = identity.labels();
        labels.put("namespace", Objects.toString(settings.first(Settings.DISCOVERY + "namespace"), "public"));
        labels.put("service", identity.application);
        labels.put("diwan.address", settings.first(Settings.DISCOVERY + "ip"));
        Integer port = settings.port(Settings.DISCOVERY + "port", "server.port");
        if (port != null && port > 0) {
            labels.put(Identity.PORTS, port.toString());
        }
        labels.entrySet().removeIf(label -> !isValid(label.getKey()) || !isValid(label.getValue()));
        labels.putAll(chosenByUser());

        StringJoiner pairs = new StringJoiner(",");
        labels.forEach((key, value) -> pairs.add(key + "=" + value));
        writtenValue = pairs.toString();
        System.setProperty(PROPERTY, writtenValue);
        return identity;
    }

    /** Like {@link #update}, when a client is about to connect. Later identities then keep the name. */
    static synchronized void announce(Settings settings) {
        // A refresh loads the properties again, and must not rename the running process.
        LocalProcess running = LocalProcess.current();
        if (running == null || !running.identity.application.equals(new Identity(settings, null).application)) {
            announced = update(settings);
        }
    }

    /** Forgets the announced name when an application has its final one, because a JVM can run several. */
    static synchronized Identity finish(Settings settings) {
        Identity identity = update(settings);
        announced = null;
        return identity;
    }

    private static boolean isValid(String text) {
        return text != null && VALID_TEXT.matcher(text).matches();
    }
}
