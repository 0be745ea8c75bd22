package com.diwan.interop;

import com.alipay.sofa.rpc.transport.SofaStreamObserver;
import java.util.function.Consumer;
import org.apache.dubbo.common.stream.StreamObserver;

/** A stream observer for Dubbo, SOFARPC and gRPC. */
record Observer<T>(Consumer<T> next, Consumer<Throwable> error, Runnable completed)
    implements StreamObserver<T>, SofaStreamObserver<T>, io.grpc.stub.StreamObserver<T> {
    static <T> Observer<T> ofDubbo(StreamObserver<T> other) {
        return new Observer<>(other::onNext, other::onError, other::onCompleted);
    }

    static <T> Observer<T> ofSofa(SofaStreamObserver<T> other) {
        return new Observer<>(other::onNext, other::onError, other::onCompleted);
    }

    @Override
    public void onNext(T item) {
        next.accept(item);
    }

    @Override
    public void onError(Throwable thrown) {
        error.accept(thrown);
    }

    @Override
    public void onCompleted() {
        completed.run();
    }
}
