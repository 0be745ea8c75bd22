import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.Constructor;
import java.lang.reflect.Executable;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Lets a script call any public method of the stock client, and implement its listeners. Each line
 * of the standard input and output is a JSON object; jvm.py is the other end.
 */
public final class Driver {
    private final PrintStream output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    private final AtomicLong lastId = new AtomicLong();
    private final Map<Long, Object> objects = new ConcurrentHashMap<>();
    private final Map<Long, CompletableFuture<JsonElement>> callbacks = new ConcurrentHashMap<>();
    private final Arguments arguments = new Arguments(objects::get, this::listener);

    public static void main(String[] args) throws IOException {
        Driver driver = new Driver();
        // The client's own output must not mix with the responses.
        System.setOut(System.err);
        driver.serve();
        Runtime.getRuntime().halt(0);
    }

    private void serve() throws IOException {
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonObject request = JsonParser.parseString(line).getAsJsonObject();
            if (request.has("returns")) {
                callbacks.remove(request.get("id").getAsLong()).complete(request.get("returns"));
            } else {
                threads.execute(() -> output.println(respond(request)));
            }
        }
    }

    private JsonObject respond(JsonObject request) {
        JsonObject response = new JsonObject();
        response.add("id", request.get("id"));
        try {
            Object result = invoke(request);
            if (request.get("keep").getAsBoolean()) {
                response.addProperty("result", keep(result));
            } else {
                response.add("result", Fields.of(result));
            }
        } catch (InvocationTargetException error) {
            response.add("thrown", Fields.of(error.getCause()));
        } catch (ReflectiveOperationException | RuntimeException | LinkageError error) {
            response.addProperty("invalid", error.toString());
        }
        return response;
    }

    /** The target is the ID of an object, or the name of a class. The method "new" is a constructor. */
    private Object invoke(JsonObject request) throws ReflectiveOperationException {
        boolean isStatic = request.getAsJsonPrimitive("target").isString();
        Object target = isStatic ? null : objects.get(request.get("target").getAsLong());
        Class<?> type = isStatic ? Class.forName(request.get("target").getAsString()) : target.getClass();
        String name = request.get("method").getAsString();
        JsonArray given = request.getAsJsonArray("arguments");

        Executable[] candidates = name.equals("new") ? type.getConstructors() : type.getMethods();
        for (Executable candidate : candidates) {
            if (!Arguments.fit(given, candidate.getParameterTypes(), objects::get)) {
                continue;
            }
            if (candidate instanceof Constructor<?> constructor) {
                return constructor.newInstance(arguments.convert(given, candidate));
            }
            if (candidate instanceof Method method && method.getName().equals(name)) {
                return method.invoke(target, arguments.convert(given, candidate));
            }
        }
        throw new NoSuchMethodException(type.getName() + "." + name + given);
    }

    private long keep(Object object) {
        long id = lastId.incrementAndGet();
        if (object != null) {
            objects.put(id, object);
        }
        return id;
    }

    private Object listener(Class<?> type, long listenerId) {
        Object identity = new Object();
        return Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, (proxy, method, values) ->
            method.getDeclaringClass() == Object.class ? method.invoke(identity, values) : callBack(listenerId, method, values));
    }

    /** Shows the arguments to the script, which may call their methods until it returns the result. */
    private Object callBack(long listenerId, Method method, Object[] values) {
        List<Long> ids = new ArrayList<>();
        JsonArray fields = new JsonArray();
        for (Object value : values) {
            ids.add(keep(value));
            fields.add(Fields.of(value));
        }

        long id = lastId.incrementAndGet();
        CompletableFuture<JsonElement> result = new CompletableFuture<>();
        callbacks.put(id, result);

        JsonObject event = new JsonObject();
        event.addProperty("id", id);
        event.addProperty("listener", listenerId);
        event.addProperty("method", method.getName());
        event.add("objects", Fields.of(ids));
        event.add("arguments", fields);
        output.println(event);

        JsonElement returned = result.join();
        ids.forEach(objects::remove);
        return returned.isJsonNull() ? null : arguments.convert(returned, method.getReturnType());
    }
}
