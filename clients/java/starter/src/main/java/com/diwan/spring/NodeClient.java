package com.diwan.spring;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URL;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.util.StreamUtils;

/** Sends requests to the starter's API, which each node serves on Nacos' HTTP port. */
final class NodeClient {
    private static final int CONNECT_TIMEOUT_MS = 700;
    private static final int MESSAGE_LENGTH_MAX = 200;
    private static final Pattern SERVER = Pattern.compile("(https?://)?(\\[[^]]+]|[^:/?]+)(:[0-9]+)?([/?].*)?");

    final List<String> servers = new ArrayList<>();
    final String namespace;
    final String group;
    private final String authorization;
    /** The index of the server that is tried first. */
    private volatile int preferred;

    /** Takes the settings of Spring Cloud's Nacos client, or else those of Dubbo's. */
    NodeClient(Settings settings, boolean hasDiscovery) {
        Map<String, String> values = hasDiscovery ? readDiscovery(settings) : readDubboRegistry(settings);
        for (String address : values.getOrDefault("servers", "").split("[,;]")) {
            Matcher parts = SERVER.matcher(address.trim());
            if (parts.matches()) {
                String scheme = Objects.toString(parts.group(1), "http://");
                servers.add(scheme + parts.group(2) + Objects.toString(parts.group(3), ":8848"));
            }
        }
        preferred = ThreadLocalRandom.current().nextInt(Math.max(1, servers.size()));

        namespace = values.getOrDefault("namespace", "");
        group = values.getOrDefault("group", "DEFAULT_GROUP");
        String username = values.get("username");
        byte[] login = (username + ":" + values.getOrDefault("password", "")).getBytes(StandardCharsets.UTF_8);
        authorization = username == null ? null : "Basic " + Base64.getEncoder().encodeToString(login);
    }

    /** Returns the first successful response of a server. A conflict is final, because all nodes would report it. */
    Map<String, Object> post(String path, Object body, int timeoutMs) throws IOException {
        IOException failure = new IOException("the application has no address of a Nacos registry");
        int first = preferred;
        for (int attempt = 0; attempt < servers.size(); attempt++) {
            int index = (first + attempt) % servers.size();
            try {
                Map<String, Object> response = exchange(servers.get(index) + "/nacos/diwan/v1" + path, body, timeoutMs);
                preferred = index;
                return response;
            } catch (Rejection rejection) {
                if (rejection.status == HttpURLConnection.HTTP_CONFLICT) {
                    throw rejection;
                }
                failure = rejection;
            } catch (IOException error) {
                preferred = (index + 1) % servers.size();
                if (!(failure instanceof Rejection)) {
                    failure = new IOException(servers.get(index) + ": " + error, error);
                }
            }
        }
        throw failure;
    }

    private Map<String, Object> exchange(String url, Object body, int timeoutMs) throws IOException {
        HttpURLConnection connection = (HttpURLConnection) new URL(url).openConnection(Proxy.NO_PROXY);
        connection.setConnectTimeout(CONNECT_TIMEOUT_MS);
        connection.setReadTimeout(timeoutMs);
        connection.setInstanceFollowRedirects(false);
        connection.setRequestProperty("Content-Type", "application/json");
        connection.setRequestProperty("Accept", "application/json");
        if (authorization != null) {
            connection.setRequestProperty("Authorization", authorization);
        }
        connection.setDoOutput(true);
        try (OutputStream output = connection.getOutputStream()) {
            output.write(Json.write(body).getBytes(StandardCharsets.UTF_8));
        }

        int status = connection.getResponseCode();
        boolean isSuccess = status == HttpURLConnection.HTTP_OK;
        try (InputStream input = isSuccess ? connection.getInputStream() : connection.getErrorStream()) {
            String text = input == null ? "" : StreamUtils.copyToString(input, StandardCharsets.UTF_8);
            Map<String, Object> response = parseObject(text);
            if (isSuccess && response != null) {
                return response;
            }
            throw new Rejection(url, status, response == null ? abbreviate(text) : response.get("error"));
        }
    }

    private static String abbreviate(String text) {
        return text.substring(0, Math.min(text.length(), MESSAGE_LENGTH_MAX)).replaceAll("\\s+", " ");
    }

    private static Map<String, Object> parseObject(String text) {
        try {
            return Json.asObject(Json.parse(text));
        } catch (IllegalArgumentException | ClassCastException invalid) {
            return null;
        }
    }

    private static Map<String, String> readDiscovery(Settings settings) {
        Map<String, String> values = new HashMap<>();
        String servers = settings.first(Settings.DISCOVERY + "server-addr", "spring.cloud.nacos.server-addr");
        // With an endpoint, the Nacos client fetches its list of servers and ignores the default.
        boolean hasEndpoint = settings.first(Settings.DISCOVERY + "endpoint") != null;
        values.put("servers", servers == null && !hasEndpoint ? "127.0.0.1:8848" : servers);
        for (String key : Arrays.asList("namespace", "group")) {
            values.put(key, settings.first(Settings.DISCOVERY + key));
        }
        for (String key : Arrays.asList("username", "password")) {
            values.put(key, settings.first(Settings.DISCOVERY + key, "spring.cloud.nacos." + key));
        }
        values.values().removeIf(Objects::isNull);
        return values;
    }

    /** Reads an address such as nacos://USER:PASSWORD@HOST:PORT?backup=HOST:PORT&amp;namespace=prod. */
    private static Map<String, String> readDubboRegistry(Settings settings) {
        String address = Objects.toString(settings.first("dubbo.registry.address"), "");
        if (!address.startsWith("nacos://")) {
            return Collections.emptyMap();
        }

        Map<String, String> values = settings.map("dubbo.registry.parameters");
        for (String key : Arrays.asList("group", "username", "password")) {
            values.computeIfAbsent(key, absent -> settings.first("dubbo.registry." + key));
        }
        String[] parts = address.substring("nacos://".length()).split("\\?", 2);
        values.putAll(Identity.parseLabels(parts.length == 2 ? parts[1] : null, "&"));

        int loginEnd = parts[0].lastIndexOf('@');
        if (loginEnd >= 0) {
            String[] login = parts[0].substring(0, loginEnd).split(":", 2);
            values.put("username", login[0]);
            values.put("password", login.length == 2 ? login[1] : "");
        }
        values.put("servers", parts[0].substring(loginEnd + 1) + "," + values.getOrDefault("backup", ""));
        return values;
    }

    /** A server has responded, but not with a result. */
    static final class Rejection extends IOException {
        private static final long serialVersionUID = 1;

        final int status;

        Rejection(String url, int status, Object message) {
            super(url + " responded with " + status + ": " + message);
            this.status = status;
        }

        /** Returns whether the server lacks the API or denies it, so that an early retry is useless. */
        boolean isLasting() {
            return status < HttpURLConnection.HTTP_INTERNAL_ERROR && status != 429;
        }
    }
}
