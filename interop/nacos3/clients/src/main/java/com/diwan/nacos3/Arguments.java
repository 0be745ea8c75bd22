package com.diwan.nacos3;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.IntStream;

/**
 * Selects an overload by the JSON types of the arguments, and converts them.
 * An object with {@code @class} is a bean below {@code com.alibaba.nacos}, and one with {@code @callback} is a
 * listener. Any other object is a map.
 */
final class Arguments {
    private static final Set<Class<?>> INTEGERS = Set.of(int.class, long.class, Integer.class, Long.class);

    private final Callbacks callbacks;

    Arguments(Callbacks callbacks) {
        this.callbacks = callbacks;
    }

    /** Returns null if no overload accepts the arguments. */
    Method selectOverload(Class<?> api, JsonNode command) {
        List<Method> overloads = Arrays.stream(api.getMethods())
            .filter(method -> method.getName().equals(command.get("method").asText()))
            .filter(method -> accepts(method, command.get("arguments")))
            .toList();
        if (overloads.size() > 1) {
            throw new IllegalArgumentException("ambiguous call: " + command);
        }
        return overloads.isEmpty() ? null : overloads.get(0);
    }

    Object[] convert(Method method, JsonNode arguments) throws IOException, ReflectiveOperationException {
        Type[] types = method.getGenericParameterTypes();
        Object[] values = new Object[types.length];
        for (int index = 0; index < types.length; index++) {
            values[index] = convert(types[index], arguments.get(index));
        }
        return values;
    }

    private Object convert(Type type, JsonNode argument) throws IOException, ReflectiveOperationException {
        if (argument.has("@callback")) {
            return callbacks.get(argument);
        }
        if (argument.has("@null")) {
            return null;
        }
        if (argument.has("@class")) {
            ObjectNode fields = argument.<ObjectNode>deepCopy().without("@class");
            Object bean = beanClass(argument).getConstructor().newInstance();
            return fields.isEmpty() ? bean : Json.MAPPER.readerForUpdating(bean).readValue(fields);
        }
        return Json.MAPPER.convertValue(argument, Json.MAPPER.constructType(type));
    }

    private boolean accepts(Method method, JsonNode arguments) {
        Class<?>[] types = method.getParameterTypes();
        return types.length == arguments.size()
            && IntStream.range(0, types.length).allMatch(index -> accepts(types[index], arguments.get(index)));
    }

    private boolean accepts(Class<?> type, JsonNode argument) {
        if (argument.has("@callback")) {
            return type.isInstance(callbacks.get(argument));
        }
        if (argument.has("@class")) {
            Class<?> bean = beanClass(argument);
            return bean != null && type.isAssignableFrom(bean);
        }
        return switch (argument.getNodeType()) {
            case STRING -> type == String.class || type == byte[].class || type.isEnum();
            case NUMBER -> argument.isIntegralNumber() ? INTEGERS.contains(type) : type == float.class;
            case BOOLEAN -> type == boolean.class || type == Boolean.class;
            case ARRAY -> Collection.class.isAssignableFrom(type);
            case OBJECT -> type == Map.class;
            default -> !type.isPrimitive();
        };
    }

    /** Returns null if this version of the client lacks the class. */
    private static Class<?> beanClass(JsonNode argument) {
        try {
            return Class.forName("com.alibaba.nacos." + argument.get("@class").asText());
        } catch (ClassNotFoundException absent) {
            return null;
        }
    }
}
