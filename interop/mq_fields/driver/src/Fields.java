import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonNull;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Collection;
import java.util.Comparator;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import java.util.zip.CRC32;

/** Converts an object to JSON with all its fields, so that the comparison needs no list of them. */
final class Fields {
    private static final int SHOWN_BYTES_MAX = 64;

    private Fields() {}

    static JsonElement of(Object value) {
        if (value == null) {
            return JsonNull.INSTANCE;
        }
        if (value instanceof Boolean flag) {
            return new JsonPrimitive(flag);
        }
        if (value instanceof Number number) {
            return new JsonPrimitive(number);
        }
        if (value instanceof byte[] bytes) {
            return new JsonPrimitive(describe(bytes));
        }
        if (value instanceof InetSocketAddress address) {
            return new JsonPrimitive(address.getAddress().getHostAddress() + ":" + address.getPort());
        }
        if (value instanceof Collection<?> items) {
            return ofCollection(items);
        }
        if (value instanceof Map<?, ?> map) {
            JsonObject entries = new JsonObject();
            map.forEach((key, item) -> entries.add(String.valueOf(key), of(item)));
            return entries;
        }
        if (value instanceof Throwable error) {
            JsonObject fields = ofObject(error);
            fields.addProperty("exception", error.getClass().getSimpleName());
            fields.addProperty("errorMessage", error.getMessage());
            fields.add("cause", of(error.getCause()));
            return fields;
        }
        return value instanceof Enum<?> || isOfJdk(value.getClass()) ? new JsonPrimitive(value.toString()) : ofObject(value);
    }

    private static JsonArray ofCollection(Collection<?> items) {
        Stream<JsonElement> elements = items.stream().map(Fields::of);
        if (items instanceof Set<?>) {
            elements = elements.sorted(Comparator.comparing(JsonElement::toString));
        }

        JsonArray array = new JsonArray();
        elements.forEachOrdered(array::add);
        return array;
    }

    private static JsonObject ofObject(Object value) {
        JsonObject fields = new JsonObject();
        for (Class<?> type = value.getClass(); !isOfJdk(type); type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (Modifier.isStatic(field.getModifiers()) || field.isSynthetic()) {
                    continue;
                }
                field.setAccessible(true);
                try {
                    fields.add(field.getName(), of(field.get(value)));
                } catch (IllegalAccessException error) {
                    throw new IllegalStateException(error);
                }
            }
        }
        return fields;
    }

    private static boolean isOfJdk(Class<?> type) {
        return type.getName().startsWith("java.");
    }

    private static String describe(byte[] bytes) {
        CRC32 checksum = new CRC32();
        checksum.update(bytes);
        String start = new String(bytes, 0, Math.min(bytes.length, SHOWN_BYTES_MAX), StandardCharsets.UTF_8);
        return bytes.length + " bytes with CRC " + checksum.getValue() + ": " + start;
    }
}
