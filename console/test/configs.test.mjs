import assert from "node:assert/strict";
import { join } from "node:path";
import { nacosListener } from "./support/clients.mjs";
import { fillEditor, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";

const { node, test, open, checkPages } = await setup();

const item = (dataId, namespace = "public") => `/config/v1/items/${namespace}/DEFAULT_GROUP/${dataId}`;
const pageOf = (dataId) => `/configs/public/DEFAULT_GROUP/${dataId}`;
const publish = (dataId, content, { namespace, ...about } = {}) =>
  node.api("PUT", item(dataId, namespace), { content, type: "yaml", ...about });
/** Reads a configuration as a Nacos client does. */
const read = (dataId, tenant = "") => node.call(8848, "GET", `/nacos/v1/cs/configs?dataId=${dataId}&group=DEFAULT_GROUP&tenant=${tenant}`);
const button = (page, name) => page.getByRole("button", { name, exact: true });
const changedLines = (scope, side) => scope.locator(`.cm-merge-${side} .cm-changedLine`);

const ORDERS =
  "server:\n  port: 8080\nspring:\n  datasource:\n    url: jdbc:mysql://db-primary:3306/orders\n    pool-size: 20 # per instance\n";
await node.api("PUT", "/config/v1/namespaces/prod", { name: "Production", description: "Live traffic" });
await publish("order-service.yaml", ORDERS.replace("20", "10"), { application: "order-service", author: "ann" });
await publish("order-service.yaml", ORDERS, { application: "order-service", author: "bob", description: "Enlarge the pool" });
await publish("order-service.yaml", ORDERS.replace("8080", "80"), { audience: { percent: 20 } });
await publish("order-service.yaml", ORDERS.replace("primary", "prod"), { namespace: "prod" });
await publish("markup.txt", MARKUP, { type: "text", author: MARKUP, description: MARKUP, application: MARKUP });

test("task 1: find and read a configuration", async (page) => {
  await open(page, "/configs");
  await page.getByRole("searchbox", { name: "Search data ID" }).fill("ORDER-");
  await until("the search", async () => (await page.locator("tbody tr").count()) === 2);
  await page.getByRole("combobox", { name: "Namespace" }).selectOption("prod");
  await until("the namespace filter", async () => (await page.locator("tbody tr").count()) === 1);
  assert.match(page.url(), /q=ORDER-.*ns=prod/);

  await open(page, "/configs");
  await page.getByRole("searchbox", { name: "Search in content" }).fill("DB-PROD");
  await until("the content search", async () => (await page.locator("tbody tr").count()) === 1);
  await page.getByRole("link", { name: "order-service.yaml" }).click();
  assert.equal(await page.locator(".cm-highlight").innerText(), "db-prod");
  assert.equal(
    (await page.getByRole("textbox", { name: "Content" }).innerText()).trim(),
    (await read("order-service.yaml", "prod")).trim(),
  );
});

test("task 2: create a configuration", async (page) => {
  await open(page, "/configs?ns=prod");
  await button(page, "Create configuration").click();
  await page.getByLabel("Data ID").fill("new one");
  await shows(page, "Use letters, digits");
  await page.getByLabel("Data ID").fill("new.json");
  await fillEditor(page, "Content", '{\n  "a": 1,\n  "b": oops\n}');
  await shows(page, "Line 3: Syntax error");

  const dialog = await openDialog(page, "Review and publish");
  await button(dialog, "Publish").click();
  await shows(dialog, "The content is not valid JSON: line 3");
  await button(dialog, "Cancel").click();
  await fillEditor(page, "Content", '{"a": 1}');
  await submit(await openDialog(page, "Review and publish"));
  await shows(page, "Published new.json");
  assert.deepEqual(await read("new.json", "prod"), { a: 1 });
});

test("creating a configuration does not overwrite an existing one", async (page) => {
  await open(page, "/configs/new");
  await page.getByLabel("Data ID").fill("order-service.yaml");
  await fillEditor(page, "Content", "a: 1");
  const dialog = await openDialog(page, "Review and publish");
  await button(dialog, "Publish").click();
  await shows(dialog, "already exists");
  assert.equal(await read("order-service.yaml"), ORDERS);
  await button(dialog, "Cancel").click();
  await button(page, "Cancel").click();
});

test("task 3: edit and publish, without losing a concurrent change", async (page) => {
  await publish("edit.yaml", "timeout: 1\n", { application: "shop" });
  const client = nacosListener(node, { dataId: "edit.yaml", ip: "127.0.0.2" });
  await until("the listener", async () => (await node.get(`${item("edit.yaml")}/watchers`)).total === 1);
  await open(page, pageOf("edit.yaml"));
  await button(page, "Edit").click();
  await shows(page, "Edit edit.yaml");
  await fillEditor(page, "Content", "timeout: 2\n");
  let dialog = await openDialog(page, "Review and publish");
  await shows(dialog, "1 listener will receive this release.");
  assert.equal(await changedLines(dialog, "b").innerText(), "timeout: 2");

  await publish("edit.yaml", "timeout: 1\nretries: 3\n", { application: "shop" });
  await button(dialog, "Publish").click();
  await shows(dialog, "was changed after you opened it");
  await button(dialog, "Cancel").click();
  await shows(page, "retries: 3");
  assert.equal((await page.getByRole("textbox", { name: "Content", exact: true }).innerText()).trim(), "timeout: 2");
  await button(page, "Merge and continue").click();
  dialog = await openDialog(page, "Review and publish");
  await submit(dialog);
  await until("the client's update", () => client.content === "timeout: 2\nretries: 3\n");
  assert.equal((await node.get(item("edit.yaml"))).live.about.application, "shop");

  await page.getByRole("link", { name: /^Listeners/ }).click();
  await shows(row(page, "127.0.0.2"), "Up to date");
  await open(page, "/configs?tab=listeners&ip=127.0.0.2");
  await row(page, "edit.yaml").waitFor();
  client.stop();
});

test("a draft survives navigation and keeps Windows line endings", async (page) => {
  await publish("draft.yaml", "a: 1\r\nb: 2\r\n");
  await open(page, `${pageOf("draft.yaml")}/edit`);
  await page.getByRole("textbox", { name: "Content" }).press("ControlOrMeta+End");
  await page.keyboard.insertText("c: 3");
  await open(page, "/configs");
  await open(page, `${pageOf("draft.yaml")}/edit`);
  await shows(page, "Your unpublished changes were restored.");
  await submit(await openDialog(page, "Review and publish"));
  assert.equal(await read("draft.yaml"), "a: 1\r\nb: 2\r\nc: 3");
});

test("task 4: compare two releases, and two namespaces", async (page) => {
  for (const size of [1, 2, 3]) await publish("diff.yaml", `name: pool\nsize: ${size}\n`);
  await open(page, `${pageOf("diff.yaml")}?tab=releases`);
  await changedLines(page, "a").getByText("2").waitFor();
  await page.getByLabel("Older release").selectOption("Release 1");
  await changedLines(page, "a").getByText("1").waitFor();
  const { content } = await node.get(`${item("diff.yaml")}/releases/3`);
  assert.equal(await changedLines(page, "b").innerText(), content.split("\n")[1]);

  await open(page, "/configs?tab=compare&left=public&right=prod");
  await shows(row(page, "diff.yaml"), "Only in public");
  const dialog = await openDialog(row(page, "order-service.yaml"), "Compare");
  assert.match(await changedLines(dialog, "b").innerText(), /db-prod/);
});

test("task 5: roll back to any release", async (page) => {
  for (const state of ["good", "worse", "bad"]) await publish("back.yaml", `state: ${state}\n`);
  await open(page, `${pageOf("back.yaml")}?tab=releases`);
  const dialog = await openDialog(row(page, "Release 1"), "Roll back");
  assert.equal(await changedLines(dialog, "b").innerText(), "state: good");
  await submit(dialog);
  assert.equal(await read("back.yaml"), "state: good\n");
  await shows(row(page, "Release 4"), "Current");
  assert.ok(await button(row(page, "Release 1"), "Roll back").isDisabled());
  await page.getByRole("link", { name: "History" }).click();
  await shows(page, "back.yaml/rollback");
});

test("task 6: clone to another namespace", async (page) => {
  await publish("clone-a.yaml", "a: source\n");
  await publish("clone-b.yaml", "b: source\n");
  await publish("clone-b.yaml", "b: target\n", { namespace: "prod" });
  await open(page, "/configs?ns=public&q=clone-");
  await page.getByRole("checkbox", { name: "Select all rows" }).check();
  const dialog = await openDialog(page, "Clone");
  await dialog.getByLabel("Target namespace").selectOption("prod");
  await shows(row(dialog, "clone-b.yaml"), "Conflict");
  assert.ok(await button(dialog, "Clone").isDisabled());
  await dialog.getByLabel("If a configuration exists").selectOption("Skip");
  await submit(dialog);
  await shows(page, "Published 1 configuration in prod");
  assert.deepEqual([await read("clone-a.yaml", "prod"), await read("clone-b.yaml", "prod")], ["a: source\n", "b: target\n"]);
});

test("a clone does not overwrite a configuration that was created or changed after its preview", async (page) => {
  await publish("late.yaml", "a: source\n");
  await open(page, pageOf("late.yaml"));
  const dialog = await openDialog(page, "Clone");
  await dialog.getByLabel("If a configuration exists").selectOption("Overwrite");
  await dialog.getByLabel("Target namespace").selectOption("prod");
  await shows(row(dialog, "late.yaml"), "New");

  for (const content of ["a: created\n", "a: changed\n"]) {
    await publish("late.yaml", content, { namespace: "prod" });
    await button(dialog, "Clone").click();
    await shows(dialog, "changed after the preview: DEFAULT_GROUP/late.yaml");
    await shows(row(dialog, "late.yaml"), "Conflict");
    assert.equal(await read("late.yaml", "prod"), content);
  }
  await submit(dialog);
  assert.equal(await read("late.yaml", "prod"), "a: source\n");
});

test("a diff names a change of the line ends", async (page) => {
  for (const content of ["a: 1\r\nb: 1\r\n", "a: 1\nb: 1\n"]) await publish("ends.yaml", content);
  await open(page, `${pageOf("ends.yaml")}?tab=releases`);
  await shows(await openDialog(page.locator("tbody tr").last(), "Roll back"), "The line ends differ: LF → CRLF");
});

test("task 7: start, widen and promote a gray release", async (page) => {
  await publish("gray.yaml", "color: blue\n");
  const [first, second, third] = ["127.0.0.3", "127.0.0.4", "127.0.0.5"].map((ip) => nacosListener(node, { dataId: "gray.yaml", ip }));
  await until("the listeners", async () => (await node.get(`${item("gray.yaml")}/watchers`)).total === 3);
  await open(page, `${pageOf("gray.yaml")}?tab=gray`);
  await button(page, "Start gray release").click();
  await fillEditor(page, "Content", "color: green\n");
  let dialog = await openDialog(page, "Review and publish");
  await dialog.getByLabel("Select clients by").selectOption("IP addresses");
  await dialog.getByRole("textbox", { name: "IP addresses" }).fill("127.0.0.3");
  await shows(dialog, "This selects 1 of 3 current listeners.");
  await submit(dialog);
  await shows(page, "Received by 1 of 1 client");
  await row(page, "127.0.0.3").waitFor();
  assert.deepEqual([first.content, second.content], ["color: green\n", "color: blue\n"]);

  dialog = await openDialog(page, "Change audience");
  await dialog.getByRole("textbox", { name: "IP addresses" }).fill("127.0.0.3, 127.0.0.4");
  await submit(dialog);
  await shows(page, "Received by 2 of 2 clients");
  assert.equal(third.content, "color: blue\n");
  await submit(await openDialog(page, "Publish to all"));
  await until("the last client's update", () => third.content === "color: green\n");
  await shows(page, "No gray release is in progress");
  for (const client of [first, second, third]) client.stop();
});

test("a beta release of a Nacos client can be stopped with the command that the dialog shows", async (page) => {
  await publish("beta.yaml", "a: 1\n");
  const form = new URLSearchParams({ dataId: "beta.yaml", group: "DEFAULT_GROUP", content: "a: 2\n" });
  await node.call(8848, "POST", "/nacos/v1/cs/configs", form, { betaIps: "127.0.0.9" });
  await open(page, `${pageOf("beta.yaml")}?tab=gray`);
  const dialog = await openDialog(page, "Stop gray release");
  await node.shell(await dialog.locator("code").innerText());
  await button(dialog, "Cancel").click();
  await shows(page, "No gray release is in progress");
});

test("a namespace can be created, filled from an export, emptied and deleted", async (page) => {
  await open(page, "/configs?ns=prod");
  const download = page.waitForEvent("download");
  await submit(await openDialog(page, "Export"));
  const file = join(node.directory, "export.zip");
  await (await download).saveAs(file);

  await open(page, "/namespaces");
  let dialog = await openDialog(page, "Create namespace");
  await dialog.getByLabel("Namespace ID").fill("staging");
  await submit(dialog);
  await page.getByRole("link", { name: "staging" }).click();
  dialog = await openDialog(page, "Import");
  await dialog.getByLabel("Zip file").setInputFiles(file);
  await shows(row(dialog, "order-service.yaml"), "New");
  await submit(dialog);
  assert.equal(await read("order-service.yaml", "staging"), await read("order-service.yaml", "prod"));

  await open(page, "/namespaces");
  dialog = await openDialog(row(page, "staging"), "Delete");
  await button(dialog, "Delete").click();
  await shows(dialog, "still has configurations");
  await open(page, "/configs?ns=staging");
  await page.getByRole("checkbox", { name: "Select all rows" }).check();
  await submit(await openDialog(page.locator(".bulk"), "Delete"));
  await open(page, "/namespaces");
  await submit(await openDialog(row(page, "staging"), "Delete"));
  assert.deepEqual((await node.get("/config/v1/namespaces")).namespaces.map(({ id }) => id).sort(), ["prod", "public"]);
});

test("the configuration pages are accessible, and markup stays text", async (page) => {
  const order = pageOf("order-service.yaml");
  await checkPages(page, ["/configs", "/namespaces", `${order}?tab=releases`, `${order}?tab=gray`, `${order}/edit`, pageOf("markup.txt")]);
  assert.equal(await page.getByRole("textbox", { name: "Content" }).innerText(), MARKUP);
});
