package com.diwan.spring;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** Reads and writes JSON. The supported releases of Spring Boot have no library for it in common. */
final class Json {
    private static final int DEPTH_MAX = 64;

    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    /** Returns maps, lists, strings, numbers, booleans and nulls, or throws an IllegalArgumentException. */
    static Object parse(String text) {
        Json parser = new Json(text);
        Object value = parser.readValue(0);
        parser.skipWhitespace();
        if (parser.position != text.length()) {
            throw parser.syntaxError();
        }
        return value;
    }

    /** Returns a parsed object. A missing one is empty. */
    @SuppressWarnings("unchecked")
    static Map<String, Object> asObject(Object value) {
        return value == null ? Collections.emptyMap() : (Map<String, Object>) value;
    }

    /** Returns a parsed array. A missing one is empty. */
    static List<?> asArray(Object value) {
        return value == null ? Collections.emptyList() : (List<?>) value;
    }

    static String write(Object value) {
        if (value instanceof Map) {
            StringJoiner fields = new StringJoiner(",", "{", "}");
            ((Map<?, ?>) value).forEach((key, field) -> fields.add(quote(key.toString()) + ":" + write(field)));
            return fields.toString();
        }
        if (value instanceof Iterable) {
            StringJoiner items = new StringJoiner(",", "[", "]");
            ((Iterable<?>) value).forEach(item -> items.add(write(item)));
            return items.toString();
        }
        boolean isLiteral = value == null || value instanceof Number || value instanceof Boolean;
        return isLiteral ? String.valueOf(value) : quote(value.toString());
    }

    private static String quote(String string) {
        StringBuilder quoted = new StringBuilder("\"");
        for (char character : string.toCharArray()) {
            if (character < ' ') {
                quoted.append(String.format("\\u%04x", (int) character));
            } else {
                quoted.append(character == '"' || character == '\\' ? "\\" : "").append(character);
            }
        }
        return quoted.append('"').toString();
    }

    private Object readValue(int depth) {
        if (depth > DEPTH_MAX) {
            throw syntaxError();
        }
        if (accept("{")) {
            return readObject(depth);
        }
        if (accept("[")) {
            return readArray(depth);
        }
        if (accept("null")) {
            return null;
        }
        if (accept("true")) {
            return true;
        }
        if (accept("false")) {
            return false;
        }
        return text.startsWith("\"", position) ? readString() : readNumber();
    }

    private Map<String, Object> readObject(int depth) {
        Map<String, Object> object = new LinkedHashMap<>();
        while (!accept("}")) {
            if (!object.isEmpty()) {
                expect(",");
            }
            String key = readString();
            expect(":");
            object.put(key, readValue(depth + 1));
        }
        return object;
    }

    private List<Object> readArray(int depth) {
        List<Object> array = new ArrayList<>();
        while (!accept("]")) {
            if (!array.isEmpty()) {
                expect(",");
            }
            array.add(readValue(depth + 1));
        }
        return array;
    }

    private String readString() {
        expect("\"");
        StringBuilder string = new StringBuilder();
        while (true) {
            char character = next();
            if (character == '"') {
                return string.toString();
            }
            string.append(character == '\\' ? readEscape() : character);
        }
    }

    private char readEscape() {
        char letter = next();
        if (letter == 'u') {
            return (char) Integer.parseInt(new String(new char[] {next(), next(), next(), next()}), 16);
        }

        int index = "\"\\/bfnrt".indexOf(letter);
        if (index < 0) {
            throw syntaxError();
        }
        return "\"\\/\b\f\n\r\t".charAt(index);
    }

    private BigDecimal readNumber() {
        int start = position;
        while (position < text.length() && "+-.0123456789eE".indexOf(text.charAt(position)) >= 0) {
            position++;
        }
        if (position == start) {
            throw syntaxError();
        }
        return new BigDecimal(text.substring(start, position));
    }

    private char next() {
        if (position == text.length()) {
            throw syntaxError();
        }
        return text.charAt(position++);
    }

    private boolean accept(String token) {
        skipWhitespace();
        boolean isPresent = text.startsWith(token, position);
        position += isPresent ? token.length() : 0;
        return isPresent;
    }

    private void expect(String token) {
        if (!accept(token)) {
            throw syntaxError();
        }
    }

    private void skipWhitespace() {
        while (position < text.length() && " \t\r\n".indexOf(text.charAt(position)) >= 0) {
            position++;
        }
    }

    private IllegalArgumentException syntaxError() {
        return new IllegalArgumentException("invalid JSON at offset " + position);
    }
}
