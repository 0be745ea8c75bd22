package com.diwan.interop;

/** The service of the discovery checks. */
public interface Greeter {
    /** Returns the provider's language followed by {@code name}. */
    String greet(String name);
}
