package com.diwan.spring;

import java.util.concurrent.Callable;
import java.util.function.Supplier;

/** The mark of the current request, which names its lane. */
public final class Lane {
    /** The HTTP header and the Dubbo attachment that carry the mark, and its key in a Reactor context. */
    public static final String HEADER = "x-diwan-lane";

    private static final int NAME_LENGTH_MAX = 32;
    private static final ThreadLocal<String> MARK = new ThreadLocal<>();

    private Lane() {
    }

    /** Returns the lane of the request that this thread serves, or null if the request is unmarked. */
    public static String current() {
        return MARK.get();
    }

    /** Returns a task that runs with the current mark on any thread. */
    public static Runnable wrap(Runnable task) {
        String mark = current();
        return () -> {
            String previous = swap(mark);
            try {
                task.run();
            } finally {
                swap(previous);
            }
        };
    }

    /** Returns a task that runs with the current mark on any thread. */
    public static <T> Callable<T> wrap(Callable<T> task) {
        String mark = current();
        return () -> {
            String previous = swap(mark);
            try {
                return task.call();
            } finally {
                swap(previous);
            }
        };
    }

    static <T> T callWith(String mark, Supplier<T> task) {
        String previous = swap(mark);
        try {
            return task.get();
        } finally {
            swap(previous);
        }
    }

    /** Sets this thread's mark, and returns the previous one, which the caller must restore. */
    static String swap(String mark) {
        String previous = MARK.get();
        MARK.set(mark);
        return previous;
    }

    /** Returns the value if it is a valid lane name, and otherwise null. */
    static String parse(Object value) {
        String name = value instanceof String ? (String) value : "";
        if (name.isEmpty() || name.length() > NAME_LENGTH_MAX) {
            return null;
        }

        for (int index = 0; index < name.length(); index++) {
            char character = name.charAt(index);
            boolean isLetter = character >= 'a' && character <= 'z';
            boolean isDigit = character >= '0' && character <= '9';
            if (!isLetter && !isDigit && character != '-') {
                return null;
            }
        }
        return name;
    }
}
