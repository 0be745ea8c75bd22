import java.lang.reflect.Array;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.*;
import java.util.concurrent.Callable;

/** Makes each call directly and through the Rust relay, and prints whether the results are equal. */
final class Comparison {
    private static final int DEPTH_MAX = 8;

    static void run(Map<String, Callable<Object>> direct, Map<String, Callable<Object>> relayed) throws Exception {
        for (var side : List.of(direct, relayed)) {
            for (int attempt = 0; attempt < 30 && outcome(side.get("who")).startsWith("throws"); attempt++) {
                Thread.sleep(1000);
            }
        }

        for (String name : direct.keySet()) {
            String expected = outcome(direct.get(name));
            String found = outcome(relayed.get(name));
            // The cases that expect an exception catch it themselves.
            String verdict = expected.startsWith("throws") ? "fails-in-java"
                    : found.startsWith("throws") ? "rejected"
                    : found.equals(expected) ? "equal" : "differs";
            System.out.println("RESULT " + verdict + " " + name);
            if (!verdict.equals("equal")) {
                System.out.println("    direct:  " + expected + "\n    relayed: " + found);
            }
        }
        System.out.println("END");
    }

    private static String outcome(Callable<Object> call) {
        try {
            return describe(call.call(), 0);
        } catch (Throwable thrown) {
            String text = thrown.toString().replace('\n', ' ');
            return "throws " + text.substring(0, Math.min(text.length(), 1500));
        }
    }

    private static String describe(Object value, int depth) throws Exception {
        if (value == null || depth > DEPTH_MAX) {
            return value == null ? "null" : "...";
        }
        Class<?> type = value.getClass();
        String name = type.getName().startsWith("com.") ? type.getSimpleName() : "";
        List<String> parts = new ArrayList<>();

        if (value instanceof Map<?, ?> map) {
            for (var entry : map.entrySet()) {
                // A generic result has the null properties of a class with getters, and omits null public fields.
                if (entry.getValue() != null || !map.containsKey("class")) {
                    parts.add(describe(entry.getKey(), depth + 1) + "=" + describe(entry.getValue(), depth + 1));
                }
            }
            if (type == HashMap.class) {
                Collections.sort(parts);
            }
        } else if (value instanceof Collection<?> items) {
            for (Object item : items) {
                parts.add(describe(item, depth + 1));
            }
        } else if (type.isArray()) {
            for (int index = 0; index < Array.getLength(value); index++) {
                parts.add(describe(Array.get(value, index), depth + 1));
            }
        } else if (!name.isEmpty() && !type.isEnum()) {
            addFields(value, parts, depth);
        } else {
            return type.getSimpleName() + ":" + value;
        }
        return name + parts;
    }

    private static void addFields(Object value, List<String> parts, int depth) throws Exception {
        if (value instanceof Throwable thrown) {
            parts.add(thrown.getMessage());
        }
        for (Class<?> type = value.getClass(); type.getName().startsWith("com."); type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if ((field.getModifiers() & (Modifier.STATIC | Modifier.TRANSIENT)) == 0) {
                    field.setAccessible(true);
                    parts.add(field.getName() + "=" + describe(field.get(value), depth + 1));
                }
            }
        }
    }

    private Comparison() {}
}
