package com.diwan.interop;

import java.util.concurrent.atomic.AtomicLong;
import org.apache.dubbo.common.stream.StreamObserver;

public final class BeltImpl implements Belt {
    @Override
    public void serve(Integer count, StreamObserver<Dish> dishes) {
        if (count < 0) {
            dishes.onError(new IllegalStateException("jammed"));
            return;
        }
        for (int i = 0; i < count; i++) {
            dishes.onNext(Samples.dish(i));
        }
        dishes.onCompleted();
    }

    @Override
    public StreamObserver<Dish> remake(StreamObserver<Dish> remade) {
        return new Observer<>(dish -> remade.onNext(new KitchenImpl().remake(dish)), error -> { }, remade::onCompleted);
    }

    @Override
    public StreamObserver<Integer> sum(StreamObserver<Long> total) {
        AtomicLong sum = new AtomicLong();
        return new Observer<Integer>(sum::addAndGet, error -> { }, () -> {
            total.onNext(sum.get());
            total.onCompleted();
        });
    }
}
