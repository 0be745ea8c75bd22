import assert from "node:assert/strict";
import { beginTransaction, lockRows } from "./support/clients.mjs";
import { fillEditor, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { startStuckSagas } from "./support/sagas.mjs";

const { node, test, open, checkPages } = await setup();

const RESOURCE = "jdbc:mysql://db/stock";
const ABSENT_RESOURCE = "jdbc:mysql://db/accounts";
const transaction = (xid) => node.get(`/tx/v1/transactions/${xid}`);
const saga = (id) => node.get(`/saga/v1/sagas/${id}`);

// The branch never confirms its rollback, so the transaction becomes stuck.
const stuck = await beginTransaction(node, MARKUP);
await lockRows(node, stuck, ABSENT_RESOURCE, "account:1");
await node.api("POST", `/tx/v1/transactions/${stuck}/rollback`);
await startStuckSagas(node, MARKUP);

test("task 24: see the global locks and release one", async (page) => {
  const [holder, waiter] = [await beginTransaction(node, "reserveStock"), await beginTransaction(node, "restock", "warehouse")];
  assert.ok(await lockRows(node, holder, RESOURCE, "stock:7,8"));
  assert.ok(!(await lockRows(node, waiter, RESOURCE, "stock:7")));

  await open(page, "/transactions?tab=locks");
  await page.getByRole("searchbox", { name: "Table" }).fill("stock");
  await until("the table filter", async () => (await page.locator("tbody tr").count()) === 2);
  await page.getByRole("searchbox", { name: "Primary key" }).fill("7");
  await until("the key filter", async () => (await page.locator("tbody tr").count()) === 1);
  const dialog = await openDialog(row(page, holder), "Release");
  await shows(dialog, `stock:7 (${RESOURCE})`);
  await submit(dialog);
  assert.ok(await lockRows(node, waiter, RESOURCE, "stock:7"));
  assert.ok(!(await lockRows(node, waiter, RESOURCE, "stock:8")));

  await open(page, "/transactions?tab=contended");
  await until("both contended rows", async () => (await page.locator("tbody tr", { hasText: RESOURCE }).count()) === 2);
});

test("skipping a branch that has not failed needs a second confirmation", async (page) => {
  const xid = await beginTransaction(node, "transfer", "bank");
  await lockRows(node, xid, "jdbc:mysql://db/debits", "account:1");
  await lockRows(node, xid, "jdbc:mysql://db/credits", "account:1");
  await node.api("POST", `/tx/v1/transactions/${xid}/rollback`);
  await until("the transaction to be stuck", async () => (await transaction(xid)).stuck);
  const credit = async () => (await transaction(xid)).branches.find(({ resource }) => resource.endsWith("credits"));

  await open(page, `/transactions/${encodeURIComponent(xid)}`);
  await shows(page, `diwan tx explain ${xid} --database mysql://USER@db/debits --database mysql://USER@db/credits`);
  const branch = row(page.getByRole("table", { name: "Branches" }), "db/credits");
  await shows(branch, (await credit()).last_response);
  await submit(await openDialog(branch, "Retry branch"));

  await (await openDialog(branch, "Skip branch")).getByRole("button", { name: "Skip branch" }).click();
  const override = page.getByRole("dialog", { name: "Rejected: Skip branch" });
  await shows(override, "has not reported a failure");
  assert.ok(await override.getByRole("button", { name: "Apply anyway" }).isDisabled());
  assert.ok(!(await credit()).finished);

  await override.getByLabel("I will repair the data myself").check();
  await submit(override);
  assert.ok((await credit()).finished);
  await node.api("POST", `/tx/v1/transactions/${xid}/forget?allow_partial=true`);
});

test("an open transaction can be found by application and rolled back", async (page) => {
  const xid = await beginTransaction(node, "checkout", "cashier");
  await open(page, "/transactions?application=cashier&since=900000");
  assert.equal(await page.locator("tbody tr").count(), 1);
  await page.getByRole("link", { name: "checkout" }).click();
  await shows(page, "Waiting for cashier to commit or roll back");
  assert.match(decodeURIComponent(await page.getByRole("link", { name: "View traces" }).getAttribute("href")), /where=seata\.xid="127/);
  await submit(await openDialog(page, "Roll back"));
  await until("the rollback", async () => (await transaction(xid)).status === "Rollbacked");
  await shows(page, "Rolled back");
});

test("the transaction and saga pages are accessible, and markup stays text", async (page) => {
  await until("the transaction to be stuck", async () => (await transaction(stuck)).stuck);
  const sagas = ["/sagas", "/sagas/P-91", "/sagas/machines/wait"];
  await checkPages(page, ["/transactions", "/transactions?tab=contended", `/transactions/${encodeURIComponent(stuck)}`, ...sagas, "/"]);
  for (const problem of ["1 transaction is waiting for a branch", "1 saga is stuck", "1 saga is retrying a failed call"])
    await shows(page, problem);
  await shows(page, /Started .*, next retry in/);
});

test("stuck transactions can be retried together, and marked as resolved", async (page) => {
  await open(page, "/transactions?tab=stuck");
  await shows(row(page, stuck), "Retrying");
  await page.getByRole("checkbox", { name: "Select all rows" }).check();
  await submit(await openDialog(page, "Retry now"));
  assert.equal((await node.get(`/audit?contains=${stuck.split(":").at(-1)}/retry`)).changes.length, 1);

  await open(page, `/transactions/${encodeURIComponent(stuck)}`);
  await shows(page, `Waiting for ${ABSENT_RESOURCE}.`);
  await row(page.getByRole("table", { name: "Global locks" }), "account").waitFor();
  await submit(await openDialog(page, "Mark as resolved"));
  await page.getByRole("button", { name: "Mark as resolved" }).waitFor({ state: "detached" });
  assert.equal((await transaction(stuck)).status, "Finished");
});

test("a saga shows what is blocked, and keeps large integers exact", async (page) => {
  await open(page, "/sagas/waiting");
  await shows(page, "924498652037120123");
  await shows(page, /The call has failed \d+ times? and is retried automatically/);
  await open(page, "/sagas/P-91");
  await shows(page, "990 was debited from A0001 but not credited to A0704.");
  await shows(page, /Credit is retried in/);
  await shows(page.getByRole("group", { name: "State diagram" }).getByRole("listitem").filter({ hasText: "Debit" }), "Succeeded");
});

test("archiving or skipping a saga that owes money needs a second confirmation", async (page) => {
  async function confirmTwice(dialog, label) {
    await dialog.getByRole("button", { name: label }).click();
    const override = page.getByRole("dialog", { name: `Rejected: ${label}` });
    await shows(override.getByRole("alert"), "allow_unbalanced=true");
    assert.ok(await override.getByRole("button", { name: "Apply anyway" }).isDisabled());
    assert.ok(!(await saga("P-91")).is_archived);

    await override.getByLabel("I will balance the accounts myself").check();
    await submit(override);
  }

  await open(page, "/sagas/P-91");
  await confirmTwice(await openDialog(page, "Mark as resolved"), "Mark as resolved");
  await submit(await openDialog(page, "Reload from archive"));
  await shows(page, "Needs manual action");
  const dialog = await openDialog(page, "Skip step");
  await shows(dialog, "A0704 may never receive 990.");
  await confirmTwice(dialog, "Skip step");
  await until("the saga to finish", async () => (await saga("P-91")).status === "SU");
});

test("a state machine can be defined and started", async (page) => {
  await open(page, "/sagas?tab=machines");
  let dialog = await openDialog(page, "New state machine");
  const definition = (StartState) => JSON.stringify({ Name: "empty", StartState, States: { Done: { Type: "Succeed" } } });
  await fillEditor(dialog, "Definition", definition("Missing"));
  await dialog.getByText("Error", { exact: true }).first().waitFor();
  await fillEditor(dialog, "Definition", definition("Done"));
  await submit(dialog);
  await page.getByRole("heading", { name: "empty" }).waitFor();
  dialog = await openDialog(page, "Start saga");
  await dialog.getByLabel("Saga ID").fill("first");
  await fillEditor(dialog, "Input as a JSON object", '{"account": 9007199254740993}');
  await submit(dialog);
  await shows(page, "Succeeded");
  await shows(page, "9007199254740993");
  assert.equal((await saga("first")).machine, "empty");
  await open(page, "/sagas?machine=empty");
  await row(page, "first").waitFor();
});
