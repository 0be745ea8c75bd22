import assert from "node:assert/strict";
import { startExecutor } from "./support/executor.mjs";
import { assertAccessible, fillEditor, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";

const { node, test, open, checkPages } = await setup();
const executor = await startExecutor(node, "shop");
const putJob = (name, job) => node.api("PUT", `/job/v1/jobs/${name}`, { app: "shop", handler: "wait", ...job });
const getJob = (name) => node.get(`/job/v1/jobs/${name}`);
const trigger = (name, body = {}) => node.api("POST", `/job/v1/jobs/${name}/trigger`, body);
const received = (id) => until(`run ${id}`, () => executor.runs.find((run) => run.logId === id));

await putJob("settle", { handler: "fail", params: MARKUP, schedule: { cron: "0 0 2 * * ?" } });
await putJob("poll", { handler: "succeed", schedule: { delay_ms: 20_000 } });
const failed = await trigger("settle", { wait_ms: 20_000 });

test("task 11: create and edit a job", async (page) => {
  await open(page, "/jobs");
  let dialog = await openDialog(page, "Create job");
  await dialog.getByLabel("Name", { exact: true }).fill("interest");
  await dialog.getByLabel("Application").fill("shop");
  await dialog.getByLabel("Handler", { exact: true }).fill("interest");
  await dialog.getByLabel("Parameters").fill("rate='0.03'");
  await dialog.getByLabel("Cron", { exact: true }).fill("0 0 25 * * ?");
  await dialog.locator("[aria-invalid=true]").waitFor();
  await dialog.getByLabel("Cron", { exact: true }).fill("0 30 4 ? * 2");
  await dialog.getByLabel("Time zone").fill("Asia/Shanghai");
  await shows(dialog, "At 04:30, only on Monday");
  await until("five fire times", async () => (await dialog.getByText(/04:30:00 Mon/).count()) === 5);
  await dialog.getByLabel("Routing strategy").selectOption({ label: "Failover" });
  await dialog.getByLabel("Retries").fill("2");
  await assertAccessible(page);
  const command = await dialog.locator(".command code").innerText();
  await submit(dialog);
  await shows(page, "Saved the job interest");

  const created = await getJob("interest");
  assert.deepEqual(created.schedule, { cron: "0 30 4 ? * 2", zone: "Asia/Shanghai" });
  assert.deepEqual([created.params, created.route, created.retries], ["rate='0.03'", "FAILOVER", 2]);
  await node.shell(command.replace("add interest", "add by-command"));
  const fields = ({ app, handler, params, schedule, route, retries }) => ({ app, handler, params, schedule, route, retries });
  assert.deepEqual(fields(await getJob("by-command")), fields(created));

  dialog = await openDialog(page, "Edit");
  await dialog.getByLabel("Schedule type").selectOption({ label: "Fixed rate" });
  await dialog.getByLabel("Interval (seconds)").fill("7200");
  await submit(dialog);
  assert.deepEqual(fields(await getJob("interest")), { ...fields(created), schedule: { every_ms: 7_200_000 } });
});

test("a job is neither replaced by a new one nor by an outdated edit", async (page) => {
  await putJob("shared", { params: "first" });
  await open(page, "/jobs/shared");
  let dialog = await openDialog(page, "Edit");
  await dialog.getByLabel("Parameters").fill("mine");
  await putJob("shared", { params: "theirs" });
  await dialog.getByRole("button", { name: "Save" }).click();
  await dialog.getByRole("alert").waitFor();
  assert.equal(await dialog.getByLabel("Parameters").inputValue(), "mine");
  await dialog.getByRole("button", { name: "Cancel" }).click();

  dialog = await openDialog(page, "Duplicate");
  await dialog.getByLabel("Name", { exact: true }).fill("settle");
  await dialog.getByRole("button", { name: "Create" }).click();
  await dialog.getByRole("alert").waitFor();
  assert.deepEqual([(await getJob("shared")).params, (await getJob("settle")).handler], ["theirs", "fail"]);
});

test("task 12: trigger with parameters, pause and resume", async (page) => {
  await putJob("report", { params: "daily", schedule: { cron: "0 0 3 1 1 ?" } });
  await open(page, "/jobs?q=REPORT");
  await submit(await openDialog(row(page, "report"), "Pause"));
  assert.equal((await getJob("report")).paused, true);
  await submit(await openDialog(row(page, "report"), "Resume"));
  assert.equal((await getJob("report")).paused, false);

  const dialog = await openDialog(row(page, "report"), "Run now");
  await dialog.getByLabel("Parameters").fill("2026-12");
  await submit(dialog);
  await page.waitForURL(/#\/runs\/\d+/);
  assert.equal((await received(Number(page.url().split("/").at(-1)))).executorParams, "2026-12");
  assert.equal((await getJob("report")).params, "daily");
});

test("task 13: follow the log of a run", async (page) => {
  await putJob("export");
  const run = await received((await trigger("export")).id);
  await open(page, "/jobs/export");
  await row(page, String(run.logId)).getByRole("link", { name: "Log" }).click();
  await shows(page, "job started");
  run.lines.push(MARKUP);
  await shows(page, MARKUP);
  run.lines.push("last line");
  await run.finish(200, "exported");
  await shows(page, "last line");
  await page.locator("main").getByText("Live", { exact: true }).waitFor({ state: "detached" });
  assert.equal(await page.getByRole("log").textContent(), `\njob started\n${MARKUP}\nlast line\n`);
  await shows(page, "Succeeded");
});

test("a run can be killed", async (page) => {
  const { id: jobId } = await putJob("hang").then(() => getJob("hang"));
  const { id } = await trigger("hang");
  await received(id);
  await open(page, `/runs/${id}`);
  const dialog = await openDialog(page, "Kill");
  await shows(dialog, `This stops run ${id} of hang`);
  await submit(dialog);
  assert.equal((await node.get(`/job/v1/runs/${id}`)).state, "KILLED");
  assert.deepEqual(executor.killed, [jobId]);
});

test("the list shows failures, time zones and fixed delays", async (page) => {
  await open(page, "/jobs");
  await shows(row(page, "settle"), "UTC");
  await shows(row(page, "poll"), "20 s after each run");
  await page.getByRole("button", { name: "Failing" }).click();
  await until("the filter", async () => (await page.locator("tbody tr").count()) === 1);
  await shows(row(page, "settle"), "Failed");
  await open(page, "/jobs/settle?tab=why&time=2099-01-01T02:30:00");
  await shows(page, /not a fire time|in the future/);
});

test("a script has versions with a diff", async (page) => {
  await putJob("clean", { handler: "", script: { type: "GLUE_SHELL", source: "echo one" } });
  await open(page, "/jobs/clean?tab=script");
  const dialog = await openDialog(page, "Edit");
  await fillEditor(dialog, "Script", "echo two");
  await shows(dialog, "Changes to the script");
  await submit(dialog);
  assert.equal((await getJob("clean")).script.source, "echo two");
  await page.getByLabel("Compare with version").selectOption({ index: 1 });
  await shows(page.locator(".diff"), "echo one");
});

test("an XXL-JOB dump is imported as paused, and several jobs are deleted", async (page) => {
  const dump = `INSERT INTO xxl_job_group (id, app_name) VALUES (2, 'legacy');
INSERT INTO xxl_job_info (id, job_group, job_desc, schedule_type, schedule_conf, executor_handler, trigger_status) VALUES
 (7, 2, 'legacy-a', 'CRON', '0 0 1 * * ?', 'a', 1), (8, 2, 'legacy-b', 'FIX_RATE', '3600', 'b', 1);`;
  const imported = async () => (await node.get("/job/v1/jobs?app=legacy")).jobs;
  await open(page, "/jobs?app=legacy");
  const dialog = await openDialog(page, "Import");
  await dialog.getByLabel("Database dump").setInputFiles({ name: "dump.sql", mimeType: "text/plain", buffer: Buffer.from(dump) });
  await shows(dialog, "The file has 2 jobs");
  await submit(dialog);
  assert.deepEqual((await imported()).map((job) => [job.handler, job.paused]), [["a", true], ["b", true]]);

  await until("the rows", async () => (await page.locator("tbody tr").count()) === 2);
  await page.locator("thead").getByRole("checkbox").check();
  const confirmation = await openDialog(page, "Delete");
  await shows(confirmation, "This deletes 2 jobs");
  await submit(confirmation);
  assert.deepEqual(await imported(), []);
});

test("a workflow is created, drawn, approved and continued after a failure", async (page) => {
  const steps = [
    { name: "load", job: "poll", params: MARKUP },
    { name: "sign-off", approval: true, after: ["load"] },
    { name: "empty", job: "poll", after: ["load"], when: { step: "load", equals: "" } },
    { name: "book", job: "settle", after: ["sign-off"] },
    { name: "report", job: "poll", after: ["book", "empty"], params: "booked ${book}" },
  ];
  await open(page, "/workflows");
  let dialog = await openDialog(page, "Create workflow");
  await dialog.getByLabel("Name", { exact: true }).fill("close");
  await dialog.getByRole("button", { name: "Create" }).click();
  await shows(dialog.getByRole("alert"), "does not exist");
  await fillEditor(dialog, "Definition", JSON.stringify({ steps }));
  await submit(dialog);
  await page.waitForURL(/#\/jobs\/close/);
  await submit(await openDialog(page, "Run now"));
  await page.waitForURL(/#\/runs\/\d+/);
  const id = page.url().split("/").at(-1);

  const box = (name) => page.getByRole("group", { name: "Diagram" }).getByRole("listitem").filter({ hasText: name });
  await shows(box("sign-off"), "Needs approval");
  await shows(box("empty"), "Not selected");
  await shows(row(page, "load"), MARKUP);
  await submit(await openDialog(row(page, "sign-off"), "Approve"));
  await shows(box("book"), "Failed");
  await checkPages(page, ["/workflows", "/jobs/close?tab=steps", `/runs/${id}`]);
  await open(page, `/runs/${id}`);
  dialog = await openDialog(row(page, "book"), "Skip");
  await dialog.getByLabel("Result").fill("by hand");
  await submit(dialog);
  await shows(box("report"), "Succeeded");
  assert.equal((await node.get(`/job/v1/runs/${id}`)).message, "booked by hand");
});

test("the pages of jobs are accessible", (page) =>
  checkPages(page, ["/jobs", "/jobs/settle?tab=definition", "/runs", `/runs/${failed.id}`, "/executors"]));

test("the list shows the cluster's time zone, which a new job uses", async (page) => {
  await node.api("PUT", "/job/v1/zone", { zone: "Asia/Tokyo" });
  await open(page, "/jobs");
  await shows(page, "the cluster's time zone, Asia/Tokyo");

  const dialog = await openDialog(page, "Create job");
  assert.equal(await dialog.getByLabel("Time zone").inputValue(), "Asia/Tokyo");
});
