package com.diwan.spring;

import java.util.Objects;
import org.apache.dubbo.common.extension.Activate;
import org.apache.dubbo.rpc.Filter;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;

/** Counts each attempt of a Dubbo call, when its provider is known. It is not an API. */
@Activate(group = "consumer")
public final class DubboTrafficFilter implements Filter, Filter.Listener {
    private static final String START_KEY = "diwan.start-ns";

    /** Records a call that has failed before it was sent, for example because a strict lane has no provider. */
    static void recordIfUnsent(Invoker<?> invoker, Invocation invocation) {
        LocalProcess process = findCountingProcess(invoker);
        if (process != null && invocation.get(START_KEY) == null) {
            LaneDocument.ActiveLane lane = laneOf(process, invocation);
            String service = invoker.getUrl().getServiceInterface();
            process.traffic.record(service, lane == null ? null : lane.name, lane != null && lane.isStrict, true, 0);
        }
    }

    @Override
    public Result invoke(Invoker<?> invoker, Invocation invocation) {
        if (findCountingProcess(invoker) != null) {
            invocation.put(START_KEY, System.nanoTime());
        }
        return invoker.invoke(invocation);
    }

    @Override
    public void onResponse(Result result, Invoker<?> invoker, Invocation invocation) {
        record(invoker, invocation, result.hasException());
    }

    @Override
    public void onError(Throwable error, Invoker<?> invoker, Invocation invocation) {
        record(invoker, invocation, true);
    }

    private static void record(Invoker<?> invoker, Invocation invocation, boolean isError) {
        LocalProcess process = findCountingProcess(invoker);
        Long startNs = (Long) invocation.get(START_KEY);
        // A call within the process reaches no instance of a lane or of the base.
        if (process == null || startNs == null || "injvm".equals(invoker.getUrl().getProtocol())) {
            return;
        }

        LaneDocument.ActiveLane lane = laneOf(process, invocation);
        String name = lane == null ? null : lane.name;
        boolean isMember = name != null && name.equals(invoker.getUrl().getParameter("diwan.lane"));
        process.traffic.record(serviceOf(invoker, invocation), name, isMember, isError, System.nanoTime() - startNs);
    }

    /** The interface of a generic call's invoker is not that of its service. */
    private static String serviceOf(Invoker<?> invoker, Invocation invocation) {
        return Objects.toString(invocation.getServiceName(), invoker.getInterface().getName());
    }

    private static LaneDocument.ActiveLane laneOf(LocalProcess process, Invocation invocation) {
        return process.document.laneOf(Lane.parse(invocation.getObjectAttachment(Lane.HEADER)));
    }

    /** Returns null while there are no lanes, and for the calls with which Dubbo reads a provider's metadata. */
    private static LocalProcess findCountingProcess(Invoker<?> invoker) {
        LocalProcess process = LocalProcess.current();
        boolean isCounted = process != null && !process.document.lanes.isEmpty()
                && !invoker.getInterface().getName().startsWith("org.apache.dubbo.metadata.");
        return isCounted ? process : null;
    }
}
