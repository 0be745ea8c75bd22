import assert from "node:assert/strict";
import { fillEditor, openDialog, row, setup, shows, submit } from "./support/index.mjs";
import { inBothLanguages } from "./support/languages.mjs";

const { node, test: testOnce, open } = await setup();
const test = inBothLanguages(testOnce);

const ID = "0b9d6c1e-4a57-4f20-8c33-d1e2f3a4b5c6";
const item = (namespace, dataId) => `/config/v1/items/${namespace}/DEFAULT_GROUP/${dataId}`;
const publishByNacos = (tenant, content) =>
  node.call(8848, "POST", "/nacos/v1/cs/configs", new URLSearchParams({ tenant, group: "DEFAULT_GROUP", dataId: "cart.yaml", content }));

await node.api("PUT", `/config/v1/namespaces/${ID}`, { name: "production" });
await node.api("PUT", item("dev", "cart.yaml"), { content: "max: 1\n" });
await node.api("POST", `/config/v1/namespaces/${ID}/clone`, { items: [{ namespace: "dev", group: "DEFAULT_GROUP", data_id: "cart.yaml" }] });
await publishByNacos("dev", "max: 2\n");
await publishByNacos(ID, "max: 3\n");

test("a namespace with a generated ID is shown by its name, which decides its colour", async (page, t) => {
  await open(page, "/configs");
  await row(page, "cart.yaml").locator("[data-tone=bad]", { hasText: "production" }).waitFor();
  await open(page, `/configs/${ID}/DEFAULT_GROUP/cart.yaml/edit`);
  await fillEditor(page, t("Content"), "max: 4\n");
  await shows((await openDialog(page, t("Review and publish"))).getByRole("heading"), "production/DEFAULT_GROUP/cart.yaml");
});

test("the history of a configuration has its clone, and nothing of another namespace", async (page) => {
  await open(page, `/configs/${ID}/DEFAULT_GROUP/cart.yaml?tab=history`);
  await row(page, "/clone").waitFor();
  await row(page, `tenant=${ID}`).waitFor();
  assert.equal(await page.locator("tbody tr").count(), 2);
});

test("a namespace that exists only through its configurations can be given a name", async (page, t, language) => {
  const id = `implicit-${language}`;
  await node.api("PUT", item(id, "a.yaml"), { content: "a: 1\n" });
  await open(page, "/namespaces");
  const dialog = await openDialog(row(page, id), t("Edit"));
  await dialog.getByLabel(t("Name")).fill("Named");
  await submit(dialog);
  await shows(row(page, id), "Named");
});

test("promoting a gray release that is older than the current release needs a confirmation", async (page, t, language) => {
  const target = item("dev", `gray-${language}.yaml`);
  await node.api("PUT", target, { content: "color: blue\n" });
  await node.api("PUT", target, { content: "color: green\n", audience: { percent: 10 } });
  await open(page, `/configs/dev/DEFAULT_GROUP/gray-${language}.yaml?tab=gray`);
  await page.locator("main button.primary[aria-haspopup]").click();
  const dialog = page.locator("dialog[open]");
  const promote = dialog.locator(".foot button.primary");

  await node.api("PUT", target, { content: "color: blue\nfix: true\n" });
  await promote.click();
  await dialog.getByRole("button", { name: t("Merge and continue") }).click();
  await shows(dialog, t("Publishing the gray release to all clients reverts…"));
  assert.ok(await promote.isDisabled());
  await dialog.getByLabel(t("Revert the later release")).check();
  await submit(dialog);
  assert.equal((await node.get(target)).live.content, "color: green\n");
});
