package com.diwan.interop.starter;

/** The service that the role "back" provides through HTTP and Dubbo. */
public interface Backend {
    /** Returns the instance's name, the mark that it has received, and the value that it has read at its start. */
    String describe();
}
