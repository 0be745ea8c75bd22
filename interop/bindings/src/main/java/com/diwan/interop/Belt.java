package com.diwan.interop;

import org.apache.dubbo.common.stream.StreamObserver;

/** A streaming service for Dubbo. {@link SofaBelt} is the same service for SOFARPC. */
public interface Belt {
    /** Sends the samples 0 to {@code count - 1}. A negative count fails with the message "jammed". */
    void serve(Integer count, StreamObserver<Dish> dishes);

    /** Responds to each dish as {@link Kitchen#remake} does. */
    StreamObserver<Dish> remake(StreamObserver<Dish> remade);

    /** Sends the sum when the request stream ends. */
    StreamObserver<Integer> sum(StreamObserver<Long> total);
}
