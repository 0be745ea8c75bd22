package harness;

import com.xxl.job.core.constant.Const;
import com.xxl.job.core.context.XxlJobHelper;
import com.xxl.job.core.executor.impl.XxlJobSimpleExecutor;
import com.xxl.job.core.handler.annotation.XxlJob;
import com.xxl.job.core.openapi.admin.AdminBiz;
import com.xxl.job.core.openapi.admin.AdminJobBiz;
import com.xxl.job.core.openapi.admin.dto.JobAddRequest;
import com.xxl.job.core.openapi.admin.dto.JobOperateRequest;
import com.xxl.job.core.openapi.admin.dto.JobTriggerRequest;
import com.xxl.job.core.openapi.admin.dto.JobUpdateRequest;
import com.xxl.job.core.openapi.admin.dto.RegistryRequest;
import com.xxl.tool.http.HttpTool;
import com.xxl.tool.response.Response;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/**
 * Manages a job of the application "own" with XXL-JOB 3.5's client, and runs it on that release's executor.
 * The arguments are the admin address, the ID of the group, the tokens of "own" and "other", and a directory for logs.
 */
public final class JobApi {
    private static final BlockingQueue<String> PARAMETERS = new LinkedBlockingQueue<>();

    private JobApi() {}

    public static void main(String[] arguments) {
        try {
            run(arguments[0], Integer.parseInt(arguments[1]), arguments[2], arguments[3], arguments[4]);
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private static void run(String admin, int group, String ownToken, String otherToken, String logs) throws Exception {
        XxlJobSimpleExecutor executor = new XxlJobSimpleExecutor();
        executor.setAdminAddresses(admin);
        executor.setAppname("own");
        executor.setAccessToken(ownToken);
        executor.setIp("127.0.0.1");
        executor.setPort(9935);
        executor.setLogPath(logs);
        executor.setXxlJobBeanList(List.of(new JobApi()));
        executor.start();

        AdminJobBiz own = client(AdminJobBiz.class, admin, "own", ownToken);
        JobAddRequest add = new JobAddRequest();
        add.setJobGroup(group);
        add.setName("结算");
        add.setAuthor("ops");
        add.setScheduleType("NONE");
        add.setMisfireStrategy("DO_NOTHING");
        add.setExecutorRouteStrategy("FIRST");
        add.setExecutorBlockStrategy("SERIAL_EXECUTION");
        add.setExecutorFailRetryCount(3);
        add.setExecutorHandler("note");
        add.setGlueType("BEAN");
        int id = Integer.parseInt(expect(true, "addJob", own.addJob(add)));

        JobTriggerRequest trigger = new JobTriggerRequest();
        trigger.setId(id);
        trigger.setExecutorParam("triggered");
        expect(true, "triggerJob", own.triggerJob(trigger));
        expectRun("triggered");

        JobOperateRequest job = new JobOperateRequest();
        job.setId(id);
        expect(false, "startJob without a schedule", own.startJob(job));

        JobUpdateRequest update = new JobUpdateRequest();
        update.setId(id);
        update.setName("结算");
        update.setAuthor("ops");
        update.setScheduleType("CRON");
        update.setScheduleConf("* * * * * ?");
        update.setMisfireStrategy("DO_NOTHING");
        update.setExecutorRouteStrategy("FIRST");
        update.setExecutorBlockStrategy("SERIAL_EXECUTION");
        update.setExecutorHandler("note");
        update.setExecutorParam("scheduled");
        expect(true, "updateJob", own.updateJob(update));
        expect(true, "startJob", own.startJob(job));
        expectRun("scheduled");
        expect(true, "stopJob", own.stopJob(job));

        // The header names the application "own", but only the token counts.
        for (String token : List.of(otherToken, "an-unknown-token")) {
            AdminJobBiz other = client(AdminJobBiz.class, admin, "own", token);
            expect(false, "addJob with another token", other.addJob(add));
            expect(false, "updateJob with another token", other.updateJob(update));
            expect(false, "startJob with another token", other.startJob(job));
            expect(false, "stopJob with another token", other.stopJob(job));
            expect(false, "triggerJob with another token", other.triggerJob(trigger));
            expect(false, "removeJob with another token", other.removeJob(job));

            RegistryRequest registration = new RegistryRequest("EXECUTOR", "own", "http://127.0.0.1:9936/");
            expect(false, "registry with another token", client(AdminBiz.class, admin, "own", token).registry(registration));
        }

        expect(true, "removeJob", own.removeJob(job));
        expect(true, "removeJob again", own.removeJob(job));
        expect(false, "triggerJob after removeJob", own.triggerJob(trigger));
    }

    @XxlJob("note")
    public void note() {
        PARAMETERS.add(XxlJobHelper.getJobParam());
    }

    private static <T> T client(Class<T> api, String admin, String app, String token) {
        return HttpTool.createClient().url(admin + "/api").readTimeout(30_000)
            .header(Const.XXL_JOB_ACCESS_TOKEN, token).header(Const.XXL_JOB_APPNAME, app).proxy(api);
    }

    private static String expect(boolean isSuccess, String call, Response<String> response) {
        if (response.isSuccess() != isSuccess) throw new AssertionError("WRONG: " + call + ": " + response);
        System.out.println(call + ": " + response.getMsg());
        return response.getData();
    }

    private static void expectRun(String parameter) throws InterruptedException {
        String received = PARAMETERS.poll(60, TimeUnit.SECONDS);
        if (!parameter.equals(received)) throw new AssertionError("WRONG: expected a run with " + parameter + ", but got " + received);
    }
}
