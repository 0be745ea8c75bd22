package com.diwan.spring;

import org.apache.dubbo.common.extension.Activate;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;
import org.apache.dubbo.rpc.cluster.filter.ClusterFilter;

/** Adds the mark to a Dubbo call, before the node's condition rule selects the providers by it. It is not an API. */
@Activate(group = "consumer")
public final class DubboMarkFilter implements ClusterFilter, ClusterFilter.Listener {
    @Override
    public Result invoke(Invoker<?> invoker, Invocation invocation) {
        LocalProcess process = LocalProcess.current();
        String mark = process == null ? null : process.outgoingMark();
        if (mark != null && Lane.parse(invocation.getObjectAttachment(Lane.HEADER)) == null) {
            invocation.setObjectAttachment(Lane.HEADER, mark);
        }
        return invoker.invoke(invocation);
    }

    @Override
    public void onResponse(Result result, Invoker<?> invoker, Invocation invocation) {
    }

    @Override
    public void onError(Throwable error, Invoker<?> invoker, Invocation invocation) {
        DubboTrafficFilter.recordIfUnsent(invoker, invocation);
    }
}
