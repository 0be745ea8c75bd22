package com.diwan.spring;

import org.apache.dubbo.common.extension.Activate;
import org.apache.dubbo.rpc.Filter;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;

/** Gives the thread the mark of the Dubbo call that it serves. It is not an API. */
@Activate(group = "provider", order = -20_000)
public final class DubboProviderFilter implements Filter {
    @Override
    public Result invoke(Invoker<?> invoker, Invocation invocation) {
        return Lane.callWith(Lane.parse(invocation.getObjectAttachment(Lane.HEADER)), () -> invoker.invoke(invocation));
    }
}
