package com.diwan.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;

class JsonTest {
    private final long seed = Long.getLong("seed", System.nanoTime());
    private final Random random = new Random(seed);

    @Test
    void readsWhatItWrites() {
        for (int round = 0; round < 5000; round++) {
            Object value = randomValue(0);
            assertEquals(value, Json.parse(Json.write(value)), "-Dseed=" + seed);
        }
    }

    @Test
    void corruptTextIsReadOrRejected() {
        for (int round = 0; round < 20_000; round++) {
            StringBuilder text = new StringBuilder(Json.write(randomValue(0)));
            text.setCharAt(random.nextInt(text.length()), randomCharacter());
            String corrupt = text.substring(0, random.nextBoolean() ? text.length() : random.nextInt(text.length()));
            try {
                Json.parse(corrupt);
            } catch (RuntimeException error) {
                assertTrue(error instanceof IllegalArgumentException, error + " with -Dseed=" + seed);
            }
        }
    }

    @Test
    void readsEscapesAndWhitespace() {
        assertEquals(Arrays.asList("é/\n\t", true, null), Json.parse(" [ \"\\u00e9\\/\\n\\t\" ,\ntrue, null ] "));
    }

    @Test
    void rejectsInvalidText() {
        String deep = String.join("", Collections.nCopies(100_000, "["));
        for (String text : Arrays.asList("", "{", "[1,]", "[1 2]", "{\"a\"}", "1 1", "\"\\x\"", "<html>", deep)) {
            assertThrows(IllegalArgumentException.class, () -> Json.parse(text));
        }
    }

    private Object randomValue(int depth) {
        switch (random.nextInt(depth < 4 ? 6 : 4)) {
            case 0:
                return random.nextBoolean() ? null : (Object) random.nextBoolean();
            case 1:
                return BigDecimal.valueOf(random.nextLong(), random.nextInt(40) - 20);
            case 4:
                List<Object> array = new ArrayList<>();
                random.ints(random.nextInt(4)).forEach(ignored -> array.add(randomValue(depth + 1)));
                return array;
            case 5:
                Map<String, Object> object = new HashMap<>();
                random.ints(random.nextInt(4)).forEach(ignored -> object.put(randomString(), randomValue(depth + 1)));
                return object;
            default:
                return randomString();
        }
    }

    private String randomString() {
        StringBuilder string = new StringBuilder();
        random.ints(random.nextInt(8)).forEach(ignored -> string.append(randomCharacter()));
        return string.toString();
    }

    private char randomCharacter() {
        String special = "\"\\{}[],:u0e-\n\0";
        return random.nextBoolean() ? special.charAt(random.nextInt(special.length())) : (char) random.nextInt();
    }
}
