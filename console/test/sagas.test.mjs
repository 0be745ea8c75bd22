import assert from "node:assert/strict";
import { boltService } from "./support/clients.mjs";
import { fillEditor, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { inBothLanguages } from "./support/languages.mjs";

const { node, test, open, checkPages } = await setup();

const saga = (id) => node.get(`/saga/v1/sagas/${id}`);
const start = (id, machine) => node.api("POST", "/saga/v1/sagas", { id, machine, params: { from: "A1", to: "B2", cents: 990 } });
const box = (page, name) => page.getByRole("group", { name: "State diagram" }).locator(`li[title^="${name}"]`);

const { port } = await boltService(node.host);
const call = { Type: "ServiceTask", ServiceName: `bolt://${node.host}:${port}/com.example.Accounts:1.0`, ServiceMethod: "book" };
const wait = (Signal, TimeoutSeconds, Next, OnTimeout) => ({ Type: "Wait", Signal, TimeoutSeconds, Next, OnTimeout });
const Done = { Type: "Succeed" };
const define = (Name, States, tenant = "") =>
  node.api("POST", `/saga/v1/machines?tenant=${tenant}`, { Name, StartState: Object.keys(States)[0], States });

await define("order", {
  Approval: wait("approve", 86_400, "Payment", "Expired"),
  Payment: { ...wait("result", 900, "Done", "Expired"), Output: { result: "$.#root" } },
  Expired: { Type: "Fail" },
  Done,
});
const booking = (effect, account) => ({ ...call, IsForUpdate: true, Extensions: { effect, account, amount: "$.[cents]" } });
const Status = { "#root == 'paid'": "SU", "#root == 'failed'": "FA" };
const Extensions = { settles: "Pay" };
await define("payment", {
  Debit: { ...booking("debit", "$.[from]"), CompensateState: "Refund", Next: "Pay" },
  Refund: call,
  Pay: { ...booking("credit", "$.[to]"), Next: "Callback" },
  Callback: { ...wait("callback", 0.05, "Done", "Reminder"), Status, Extensions },
  Reminder: { ...wait("reminder", 900, "Done", "Callback"), Status, Extensions },
  Done,
});
await start("P-1", "payment");

async function sendSignal(page, name, value) {
  const dialog = await openDialog(page, "Send signal");
  await dialog.getByLabel("Signal", { exact: true }).selectOption(name);
  await dialog.getByLabel("Value as JSON").fill(value);
  return dialog;
}

test("a waiting saga shows its signal and deadline, and is not a problem", async (page) => {
  await until("the second wait", async () => (await saga("P-1")).waits[0]?.state === "Reminder");
  await open(page, "/sagas?tab=waiting");
  await shows(row(page, "P-1"), "Waiting");
  await open(page, "/sagas?tab=stuck");
  await shows(page, "No sagas found");

  await open(page, "/sagas/P-1");
  await shows(page, "Reminder waits for the signal reminder.");
  await shows(box(page, "Reminder"), "Waiting");
  await shows(box(page, "Reminder"), /^Until \d{4}-/);
  await shows(box(page, "Pay"), "Pending");
  await shows(box(page, "Callback"), "Deadline passed");
  await shows(page.locator("summary", { hasText: "Callback" }), "Deadline passed");
  assert.equal(await page.getByText(/Skipped|Unknown/).count(), 0);

  await open(page, "/sagas/machines/order");
  await shows(box(page, "Payment"), "Signal: result");
  await shows(box(page, "Payment"), "Timeout: 15 min");
  await checkPages(page, ["/sagas/P-1", "/sagas?tab=waiting", "/sagas/machines/payment"]);
});

test("an early signal is kept with its exact value, and takes effect once", async (page) => {
  const value = '{"amount": 19.90, "account": 9007199254740993}';
  await start("O-1", "order");
  await open(page, "/sagas/O-1");

  const dialog = await sendSignal(page, "result", "paid");
  await shows(dialog, "The value must be JSON.");
  assert.ok(await dialog.getByRole("button", { name: "Send signal" }).isDisabled());
  await dialog.getByLabel("Value as JSON").fill(value);
  await submit(dialog);
  await shows(page, "Kept the signal result");
  await shows(page, "Signals that arrived early");
  await submit(await sendSignal(page, "result", value));
  await shows(page, "has already accepted the signal result");

  await submit(await sendSignal(page, "approve", ""));
  await shows(page, "Delivered the signal approve");
  await page.getByRole("button", { name: "Send signal" }).waitFor({ state: "detached" });
  await shows(page, "9007199254740993");
  assert.deepEqual((await saga("O-1")).variables.result.amount, { $decimal: "19.90" });
});

inBothLanguages(test)("a late signal shows the node's reason", async (page, t, language) => {
  const id = `late-${language}`;
  await start(id, "order");
  await open(page, `/sagas/${id}`);
  const dialog = await openDialog(page, t("Send signal"));
  await dialog.getByLabel(t("Value as JSON")).fill("false");

  await node.api("POST", `/saga/v1/sagas/${id}/signals/approve`, true);
  await dialog.getByRole("button", { name: t("Send signal") }).click();
  await shows(dialog.getByRole("alert"), t("The current state does not allow…"));
  await shows(dialog.getByRole("alert"), /approve/);
});

test("a new definition has plain parameters, and is checked with the sub-sagas of its tenant", async (page) => {
  await define("child", { Done }, "blue");
  await open(page, "/sagas?tab=machines");
  const dialog = await openDialog(page, "New state machine");
  await shows(dialog, "plain_parameters");
  await shows(dialog, "The check found no problems.");

  const States = { Call: { Type: "SubStateMachine", StateMachineName: "child", Next: "Done" }, Done };
  await fillEditor(dialog, "Definition", JSON.stringify({ Name: "parent", StartState: "Call", States }));
  const finding = dialog.locator("code", { hasText: /^name$/ });
  await finding.waitFor();
  await dialog.getByLabel("Tenant").fill("blue");
  await finding.waitFor({ state: "detached" });
  await submit(dialog);
});
