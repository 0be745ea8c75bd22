package com.diwan.spring;

import io.micrometer.context.ThreadLocalAccessor;

/** Lets Micrometer's context propagation copy the mark between threads and Reactor contexts. It is not an API. */
public final class LaneAccessor implements ThreadLocalAccessor<String> {
    @Override
    public Object key() {
        return Lane.HEADER;
    }

    @Override
    public String getValue() {
        return Lane.current();
    }

    @Override
    public void setValue(String mark) {
        Lane.swap(Lane.parse(mark));
    }

    @Override
    public void setValue() {
        Lane.swap(null);
    }

    /** Releases before 1.0.3 call this method instead of {@link #setValue()}. */
    @Override
    @SuppressWarnings("deprecation")
    public void reset() {
        setValue();
    }
}
