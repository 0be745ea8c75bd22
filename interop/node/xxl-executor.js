// npm xxl-job, an executor of XXL-JOB for Node, with the handlers of interop/check-job: xxl-executor.js --app APP --port PORT --admin URL --token TOKEN --log FOLDER
const { mkdirSync } = require("node:fs");
const { parseArgs } = require("node:util");

const text = { type: "string" };
const { values } = parseArgs({ options: { app: text, port: text, admin: text, token: text, log: text } });
mkdirSync(values.log, { recursive: true });
// Its logs are written below the current folder.
process.chdir(values.log);

const express = require("express");
const { createXxlJobExecutor } = require("xxl-job");

const failed = new Set();
const handlers = {
  async tick(logger, _request, params) {
    logger.info(`tick ${params}`);
  },
  async fail(_logger, _request, params) {
    throw new Error(`failed as asked: ${params}`);
  },
  // Fails the first time that it gets a parameter, then never again.
  async flaky(_logger, _request, params) {
    if (!failed.has(params)) {
      failed.add(params);
      throw new Error("first attempt");
    }
  },
  async sleep(_logger, request, params) {
    const end = Date.now() + Number(params);
    while (Date.now() < end && !request.isKill()) await new Promise((done) => setTimeout(done, 20));
  },
  async lines(logger, _request, params) {
    for (let line = 1; line <= Number(params); line++) logger.info(`line ${line}`);
  },
};

const app = express();
app.use(express.json());
app.listen(Number(values.port), "127.0.0.1", () => {
  const executor = createXxlJobExecutor({
    app,
    appType: "express",
    jobHandlers: new Map(Object.entries(handlers)),
    logStorage: "local",
    baseUrl: `http://127.0.0.1:${values.port}`,
    accessToken: values.token,
    executorKey: values.app,
    scheduleCenterUrl: values.admin,
  });
  executor.initialization();
});
