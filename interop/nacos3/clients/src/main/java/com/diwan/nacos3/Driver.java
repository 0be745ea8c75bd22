package com.diwan.nacos3;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Calls Nacos' clients by reflection. Each line of the input is a command in JSON, and gets one line of output. */
public final class Driver {
    private static final int FUTURE_TIMEOUT_S = 6;

    private record Client(Class<?> api, Object service) {
    }

    private final Map<String, Client> clients = new HashMap<>();
    private final Callbacks callbacks = new Callbacks();
    private final Arguments arguments = new Arguments(callbacks);

    public static void main(String[] unused) throws Exception {
        PrintStream output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        System.setOut(System.err);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        Driver driver = new Driver();

        int status = 0;
        try {
            String line;
            while ((line = input.readLine()) != null) {
                output.println(driver.execute(Json.MAPPER.readTree(line)));
            }
        } catch (Exception | LinkageError error) {
            error.printStackTrace();
            status = 1;
        }
        // The clients' threads and shutdown hooks would delay the exit.
        Runtime.getRuntime().halt(status);
    }

    private JsonNode execute(JsonNode command) throws Exception {
        String name = command.path("name").asText();
        return switch (command.get("command").asText()) {
            case "signatures" -> Json.of(Apis.signatures());
            case "open" -> open(name, command);
            case "call" -> call(name, command);
            case "events" -> Json.of(callbacks.events(name));
            default -> throw new IllegalArgumentException("unknown command: " + command);
        };
    }

    private JsonNode open(String name, JsonNode command) throws Exception {
        Class<?> api = Apis.named(command.get("api").asText());
        Properties properties = Json.MAPPER.convertValue(command.get("properties"), Properties.class);
        clients.put(name, new Client(api, Apis.create(api, properties)));
        return Json.of(name);
    }

    /** Returns no signature if this version of the client lacks the method. */
    private JsonNode call(String name, JsonNode command) throws Exception {
        ObjectNode response = Json.MAPPER.createObjectNode();
        Client client = clients.get(name);
        Method method = client == null ? null : arguments.selectOverload(client.api(), command);
        if (method == null) {
            return response;
        }
        response.put("signature", Apis.signature(method));

        try {
            Object value = method.invoke(client.service(), arguments.convert(method, command.get("arguments")));
            if (value instanceof Future<?> future) {
                value = future.get(FUTURE_TIMEOUT_S, TimeUnit.SECONDS);
            } else if (Apis.isPart(method.getReturnType())) {
                clients.put(name + "." + method.getName(), new Client(method.getReturnType(), value));
                value = method.getReturnType().getSimpleName();
            }
            response.set("value", Json.of(value));
        } catch (InvocationTargetException | ExecutionException error) {
            response.set("error", Json.describe(error.getCause()));
        } catch (TimeoutException error) {
            response.set("error", Json.describe(error));
        }
        return response;
    }
}
