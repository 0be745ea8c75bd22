// Protected namespaces, as users who have only grants.
import assert from "node:assert/strict";
import { after } from "node:test";
import { fillEditor, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { inBothLanguages } from "./support/languages.mjs";
import { startSentinel } from "./support/sentinel.mjs";
import { addLimitedUser, logIn, PASSWORD, requestAs } from "./support/users.mjs";

const { node, test: testOnce, open, checkPages } = await setup({ login: true, config: "quota.open = true\nquota.trust_addresses = true" });
const test = inBothLanguages(testOnce);

const item = (namespace, dataId) => `/config/v1/items/${namespace}/DEFAULT_GROUP/${dataId}`;
const pageOf = (namespace, dataId) => `/configs/${namespace}/DEFAULT_GROUP/${dataId}`;
const contentOf = async (path) => (await node.get(path)).live?.content;
const protect = (namespace, method = "PUT") => node.api(method, `/config/v1/namespaces/${namespace}/protection`);
const openProposals = async (namespace) => (await node.get(`/config/v1/proposals?open=true&namespace=${namespace}`)).rows;
const propose = async (path, release) => (await requestAs(node, "dana", "PUT", `${path}?propose=true`, release)).revision;
const approve = (id) => requestAs(node, "erik", "POST", `/config/v1/proposals/${id}/approve`);
const button = (scope, name) => scope.getByRole("button", { name, exact: true });

async function requestApproval(dialog, t) {
  await button(dialog, t("Request approval")).waitFor();
  await submit(dialog);
  await shows(dialog.page(), t("Proposed the change…"));
}

const instances = [];
after(() => instances.forEach((instance) => instance.stop()));

await Promise.all([
  node.api("PUT", "/config/v1/users/ann", { password: PASSWORD, role: "admin" }),
  addLimitedUser(node, "dana", "--namespace '*' --write", "--application '*'"),
  addLimitedUser(node, "erik", "--namespace '*' --write"),
  addLimitedUser(node, "rita", "--application '*' --write", "--namespace public"),
]);

test("an edit survives a protection that starts while the editor is open", async (page, t, language) => {
  const namespace = `late-${language}`;
  await node.api("PUT", item(namespace, "app.yaml"), { content: "a: 1\n" });
  await logIn(page, node, "dana");
  await open(page, `${pageOf(namespace, "app.yaml")}/edit`);
  await fillEditor(page, t("Content"), "a: 2\n");
  const dialog = await openDialog(page, t("Review and publish"));

  await protect(namespace);
  await button(dialog, t("Publish")).click();
  await requestApproval(dialog, t);
  assert.equal(await page.getByText(/Published app|已发布 app/).count(), 0);
  assert.equal(await contentOf(item(namespace, "app.yaml")), "a: 1\n");

  await page.locator("main a[href*='proposals/']").click();
  await shows(page, t("You proposed this change…"));
  assert.ok(await button(page, t("Approve")).isDisabled());
  await submit(await openDialog(page, t("Withdraw")));
  assert.deepEqual(await openProposals(namespace), []);
});

test("a second user reviews and approves, which outdates the other proposal", async (page, t, language) => {
  const namespace = `review-${language}`;
  const path = item(namespace, "app.yaml");
  await node.api("PUT", path, { content: "a: 1\n" });
  await protect(namespace);
  const first = await propose(path, { content: "a: 2\n", description: MARKUP });
  const second = await propose(path, { content: "a: 3\n", audience: { percent: 25 } });

  await logIn(page, node, "erik");
  await open(page, "/configs");
  await page.locator("main a[href='#/proposals']").click();
  await page.locator(`main a[href='#/proposals/${second}']`).click();
  await shows(row(page, "25%"), t("Audience"));

  await open(page, `/proposals/${first}`);
  await shows(page.locator(".diff"), "a: 2");
  await shows(page, MARKUP);
  await submit(await openDialog(page, t("Approve")));
  assert.equal(await contentOf(path), "a: 2\n");

  await open(page, `/proposals/${second}`);
  await shows(page, t("The configuration has changed since this proposal…"));
  await shows(page, t("The diff compares the current configuration…"));
  await shows(page.locator(".diff"), "a: 3");
  assert.ok(await button(page, t("Approve")).isDisabled());
  await submit(await openDialog(page, t("Reject")));
  assert.deepEqual(await openProposals(namespace), []);
});

test("rollbacks, gray actions, clones, imports and deletions are proposed", async (page, t, language) => {
  const namespace = `forms-${language}`;
  const source = `free-${language}`;
  const route = pageOf(namespace, "app.yaml");
  for (const content of ["a: 1\n", "a: 2\n"]) await node.api("PUT", item(namespace, "app.yaml"), { content });
  await node.api("PUT", item(namespace, "app.yaml"), { content: "a: 3\n", audience: { percent: 10 } });
  await node.api("PUT", item(source, "twice.yaml"), { content: "b: 1\nb: 2\n" });
  await protect(namespace);
  await logIn(page, node, "dana");

  await open(page, `${route}?tab=releases`);
  await requestApproval(await openDialog(page.locator("tbody tr").last(), t("Roll back")), t);
  await open(page, `${route}?tab=gray`);
  for (const name of ["Stop gray release", "Change audience", "Publish to all"]) await requestApproval(await openDialog(page, t(name)), t);

  await open(page, pageOf(source, "twice.yaml"));
  let dialog = await openDialog(page, t("Clone"));
  await dialog.getByLabel(t("Target namespace")).selectOption(namespace);
  await dialog.getByLabel(t("Target data ID")).fill("cloned.yaml");
  await requestApproval(dialog, t);

  const archive = await (await fetch(`${node.url}/config/v1/namespaces/${source}/export`)).arrayBuffer();
  await open(page, `/configs?ns=${namespace}`);
  dialog = await openDialog(page, t("Import"));
  await dialog.locator("[type=file]").setInputFiles({ name: "export.zip", mimeType: "application/zip", buffer: Buffer.from(archive) });
  await shows(row(dialog, "twice.yaml"), t("Spring may fail to load…"));
  await requestApproval(dialog, t);

  await open(page, "/configs");
  for (const name of [namespace, source]) await row(page, name).getByRole("checkbox").check();
  await page.locator("main button:not(tbody button)").filter({ hasText: t("Delete") }).click();
  await requestApproval(page.locator("dialog[open]"), t);

  const actions = (await openProposals(namespace)).map(({ action }) => action).reverse();
  // The node stores a rollback as the publish of the old content.
  assert.deepEqual(actions, ["publish", "halt", "rollout", "promote", "publish", "publish", "remove"]);
  assert.equal(await contentOf(item(namespace, "app.yaml")), "a: 2\n");
  assert.deepEqual((await node.get(`/config/v1/items?namespace=${source}`)).items, []);
});

test("a rule in a Nacos source needs the right on that configuration, and its approval", async (page, t, language) => {
  const app = `shop-${language}`;
  const dataId = `${app}-flow-rules`;
  await protect("public", "DELETE");
  await node.api("PUT", item("public", dataId), { content: '[{"resource":"pay","count":5}]', type: "json" });
  const instance = await startSentinel(node, { app, ip: `127.0.1.${instances.length + 1}`, dataSources: { flow: dataId } });
  instances.push(instance);

  async function editThreshold(count) {
    const dialog = await openDialog(row(page, "pay"), t("Edit"));
    await dialog.getByLabel(t("Threshold")).fill(count);
    return dialog;
  }

  await logIn(page, node, "rita");
  await open(page, `/rules/${app}`);
  assert.match(await button(row(page, "pay"), t("Edit")).getAttribute("title"), new RegExp(dataId));

  await logIn(page, node, "dana");
  await open(page, `/rules/${app}`);
  await submit(await editThreshold("6"));
  await until("the new limit", () => instance.limits() === "pay=6");

  await protect("public");
  await page.reload();
  await requestApproval(await editThreshold("7"), t);
  assert.equal(instance.limits(), "pay=6");
  await approve((await openProposals("public"))[0].id);
  await until("the approved limit", () => instance.limits() === "pay=7");

  await open(page, "/namespaces");
  const dialog = await openDialog(page, t("Create namespace"));
  await dialog.getByLabel(t("Namespace ID")).fill(`new-${language}`);
  await requestApproval(dialog, t);
  assert.equal((await openProposals("public"))[0].name, `public/nacos.namespaces/new-${language}`);
});

testOnce("the token server's copy of a cluster rule follows its source only after the approval", {}, async (page) => {
  const rule = { resource: "pay", count: 5, clusterMode: true, clusterConfig: { flowId: 77 } };
  const servedCount = async () => (await node.get("/quota/v1/rules/bank")).rules.flow[0].count;
  await protect("public", "DELETE");
  await node.api("PUT", item("public", "bank-flow-rules"), { content: JSON.stringify([rule]) });
  await node.api("PUT", "/quota/v1/rules/bank", { flow: [rule] });
  await addLimitedUser(node, "olaf", "--namespace public --application bank --write");
  instances.push(await startSentinel(node, { app: "bank", ip: "127.0.2.1", dataSources: { flow: "bank-flow-rules" } }));

  async function editAs(user, count) {
    await logIn(page, node, user);
    await open(page, "/rules/bank");
    const dialog = await openDialog(row(page, "pay"), "Edit");
    await dialog.getByLabel("Threshold", { exact: true }).fill(count);
    await submit(dialog);
  }

  async function updateCopy() {
    await submit(await openDialog(page, "Update the copy"));
    await button(page, "Update the copy").waitFor({ state: "detached" });
  }

  // Dana may write the configuration, but only read the application.
  await editAs("dana", "6");
  await shows(page, "copy of the cluster rules differs");
  assert.deepEqual([await button(page, "Update the copy").isDisabled(), await servedCount()], [true, 5]);
  await logIn(page, node, "olaf");
  await open(page, "/rules/bank");
  await updateCopy();

  await protect("public");
  await editAs("olaf", "7");
  assert.deepEqual([await button(page, "Update the copy").count(), await servedCount()], [0, 6]);
  await approve((await openProposals("public"))[0].id);
  await updateCopy();
  assert.equal(await servedCount(), 7);
});

test("an administrator protects a namespace, and finds an approval in the history", async (page, t, language) => {
  const namespace = `admin-${language}`;
  await node.api("PUT", item(namespace, "app.yaml"), { content: "a: 1\n" });
  await logIn(page, node, "ann");
  await open(page, "/namespaces");
  await submit(await openDialog(row(page, namespace), t("Protect")));
  await shows(row(page, namespace), t("Protected"));

  const id = await propose(item(namespace, "app.yaml"), { content: "a: 2\n" });
  await approve(id);
  await open(page, `${pageOf(namespace, "app.yaml")}?tab=history`);
  await shows(row(page, `/proposals/${id}/approve`), "erik");
  await shows(row(page, "propose=true"), "dana");
  assert.equal(await page.locator("tbody tr").count(), 3);

  await open(page, "/namespaces");
  await submit(await openDialog(row(page, namespace), t("Remove protection")));
  await node.api("PUT", item(namespace, "app.yaml"), { content: "a: 3\n" });
});

testOnce("the pages of proposals are accessible", {}, async (page) => {
  const path = item("prod", "app.yaml");
  await node.api("PUT", path, { content: "pool: 10\n" });
  await protect("prod");
  const id = await propose(path, { content: "pool: 20\n", description: "For the sale" });
  await logIn(page, node, "erik");
  await checkPages(page, ["/proposals", `/proposals/${id}`, pageOf("prod", "app.yaml"), "/namespaces"]);
});
