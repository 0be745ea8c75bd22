package com.diwan.interop;

import com.alipay.sofa.rpc.transport.SofaStreamObserver;

/** The methods of {@link Belt} with SOFARPC's observer type. */
public interface SofaBelt {
    void serve(Integer count, SofaStreamObserver<Dish> dishes);

    SofaStreamObserver<Dish> remake(SofaStreamObserver<Dish> remade);

    SofaStreamObserver<Integer> sum(SofaStreamObserver<Long> total);
}
