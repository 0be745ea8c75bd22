package harness;

import com.xxl.job.core.biz.model.ReturnT;
import com.xxl.job.core.executor.XxlJobExecutor;
import com.xxl.job.core.handler.IJobHandler;
import com.xxl.job.core.log.XxlJobLogger;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;

/** The executor of XXL-JOB 2.1, which uses Hessian, with the handlers of interop/check-job. */
public final class Executor {
    private interface Body {
        void run(String params) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        Map<String, String> options = new HashMap<>();
        for (int i = 0; i + 1 < arguments.length; i += 2) {
            options.put(arguments[i], arguments[i + 1]);
        }
        Set<String> seen = ConcurrentHashMap.newKeySet();
        register("tick", params -> XxlJobLogger.log("tick {}", params));
        register("sleep", params -> Thread.sleep(Long.parseLong(params)));
        register("fail", params -> {
            throw new IllegalStateException("failed as asked: " + params);
        });
        register("flaky", params -> {
            if (seen.add(params)) {
                throw new IllegalStateException("first attempt");
            }
        });
        register("lines", params -> {
            for (int i = 1; i <= Integer.parseInt(params); i++) {
                XxlJobLogger.log("line {}", i);
            }
        });
        XxlJobExecutor executor = new XxlJobExecutor();
        executor.setAdminAddresses(options.get("--admin"));
        executor.setAppName(options.get("--app"));
        executor.setAccessToken(options.get("--token"));
        executor.setIp("127.0.0.1");
        executor.setPort(Integer.parseInt(options.get("--port")));
        executor.setLogPath(options.get("--log"));
        executor.start();
        new CountDownLatch(1).await();
    }

    private static void register(String name, Body body) {
        XxlJobExecutor.registJobHandler(name, new IJobHandler() {
            @Override
            public ReturnT<String> execute(String params) throws Exception {
                body.run(params);
                return SUCCESS;
            }
        });
    }
}
