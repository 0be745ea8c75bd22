// A mock XXL-JOB executor. A test writes the log of each run and decides when it finishes.
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { after } from "node:test";

/** Registers an executor of `app`. Runs of the handlers `succeed` and `fail` finish immediately. */
export async function startExecutor(node, app) {
  const admin = (route, body) => node.call(8080, "POST", `/xxl-job-admin/api/${route}`, body);
  const executor = { runs: [], killed: [] };
  const routes = {
    "/run"(request) {
      const finish = (handleCode, handleMsg) => admin("callback", [{ logId: request.logId, logDateTim: request.logDateTime, handleCode, handleMsg }]);
      executor.runs.push({ ...request, lines: ["<br>job started"], finish });
      const code = { succeed: 200, fail: 500 }[request.executorHandler];
      if (code) finish(code, code === 500 ? "java.sql.SQLException: timeout" : request.executorParams).catch(() => {});
    },
    "/kill": ({ jobId }) => void executor.killed.push(jobId),
    "/log"({ logId, fromLineNum }) {
      const { lines } = executor.runs.find((run) => run.logId === logId);
      return { fromLineNum, toLineNum: lines.length, logContent: lines.slice(fromLineNum - 1).map((line) => `${line}\n`).join(""), isEnd: false };
    },
  };
  const server = createServer(async (request, response) => {
    const content = routes[request.url]?.(await json(request));
    // The node treats a run as lost if its executor reports that the job is idle.
    response.end(JSON.stringify({ code: request.url === "/idleBeat" ? 500 : 200, content }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  executor.address = `http://127.0.0.1:${server.address().port}/`;
  const register = () => admin("registry", { registryGroup: "EXECUTOR", registryKey: app, registryValue: executor.address });
  await register();
  const timer = setInterval(() => register().catch(() => {}), 20_000);
  after(() => {
    clearInterval(timer);
    server.close().closeAllConnections();
  });
  return executor;
}
