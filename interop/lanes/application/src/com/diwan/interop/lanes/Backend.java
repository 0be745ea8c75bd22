package com.diwan.interop.lanes;

/** The service that the instances of "back" provide through Dubbo and SOFARPC. */
public interface Backend {
    /** Returns the instance's name, the value that it has read at its start, and the current value. */
    String describe();
}
