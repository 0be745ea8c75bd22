import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonArray;
import com.google.gson.JsonDeserializer;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.lang.reflect.Executable;
import java.lang.reflect.Type;
import java.util.Base64;
import java.util.Collection;
import java.util.function.BiFunction;
import java.util.function.LongFunction;

/**
 * Converts JSON to the arguments of a method. A JSON object is a kept object if it has the key
 * "$object". Otherwise "$type" is the simple name of its type, and it is either a listener or a set of fields.
 */
final class Arguments {
    private static final Gson GSON = new GsonBuilder()
        .registerTypeAdapter(byte[].class, (JsonDeserializer<byte[]>) (json, type, context) -> Base64.getDecoder().decode(json.getAsString()))
        .create();

    private final LongFunction<Object> objects;
    private final BiFunction<Class<?>, Long, Object> listeners;

    Arguments(LongFunction<Object> objects, BiFunction<Class<?>, Long, Object> listeners) {
        this.objects = objects;
        this.listeners = listeners;
    }

    /** Selects among overloaded methods. */
    static boolean fit(JsonArray values, Class<?>[] types, LongFunction<Object> objects) {
        if (values.size() != types.length) {
            return false;
        }
        for (int index = 0; index < types.length; index++) {
            if (!fits(values.get(index), types[index], objects)) {
                return false;
            }
        }
        return true;
    }

    private static boolean fits(JsonElement value, Class<?> type, LongFunction<Object> objects) {
        if (value instanceof JsonObject object) {
            return object.has("$object")
                ? type.isInstance(objects.apply(object.get("$object").getAsLong()))
                : type.getSimpleName().equals(object.get("$type").getAsString());
        }
        if (value instanceof JsonPrimitive primitive) {
            if (primitive.isString()) {
                return type == String.class || type == byte[].class || type.isEnum();
            }
            return primitive.isBoolean() ? type == boolean.class : type == int.class || type == long.class;
        }
        return value.isJsonArray() ? Collection.class.isAssignableFrom(type) : !type.isPrimitive();
    }

    Object[] convert(JsonArray values, Executable method) {
        Type[] types = method.getGenericParameterTypes();
        Object[] converted = new Object[types.length];
        for (int index = 0; index < types.length; index++) {
            converted[index] = convert(values.get(index), types[index]);
        }
        return converted;
    }

    Object convert(JsonElement value, Type type) {
        if (value instanceof JsonObject object && object.has("$object")) {
            return objects.apply(object.get("$object").getAsLong());
        }
        if (value instanceof JsonObject object && object.has("$listener")) {
            return listeners.apply((Class<?>) type, object.get("$listener").getAsLong());
        }
        return GSON.fromJson(value, type);
    }
}
