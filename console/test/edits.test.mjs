// Each form that edits an object, while another user changes that object.
import assert from "node:assert/strict";
import { boltService, registerInstance } from "./support/clients.mjs";
import { assertAccessible, fillEditor, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { inBothLanguages } from "./support/languages.mjs";

const { node, test: testOnce, open } = await setup({ login: true });
const test = inBothLanguages(testOnce);

const PASSWORD = "correct-horse";
const { port } = await boltService(node.host);
await node.api("PUT", "/config/v1/users/olga", { password: PASSWORD, role: "operator" });

const save = (dialog) => dialog.locator(".foot button.primary").click();
const alerts = (...names) => `groups:\n- name: g\n  rules:\n${names.map((name) => `  - {alert: ${name}, expr: up == 7}\n`).join("")}`;
const machine = (Name, Version, Comment) => JSON.stringify({ Name, Comment, StartState: "A", Version, States: { A: { Type: "Succeed" } } }, null, 2);
const serviceQuery = (name) => `service=${encodeURIComponent(name)}`;
const register = (serviceName) => registerInstance(node, { serviceName, ip: node.host, port });
const item = (name) => `/config/v1/items/public/DEFAULT_GROUP/${name}`;

/** `create` and `change` are the other user's requests. `edit` is this user's input, and `result` must then return `expected`. */
const FORMS = {
  "rule file": {
    create: (name) => node.api("PUT", `/metrics/v1/rules/${name}`, { text: alerts("Base") }),
    route: (name) => `/alerts?tab=rules&q=${name}`,
    button: "Edit file",
    edit: (dialog, t) => fillEditor(dialog, t("Rules in Prometheus' format"), alerts("Base", "Mine")),
    change: (name) => node.api("PUT", `/metrics/v1/rules/${name}`, { text: alerts("Base", "Theirs") }),
    result: async (name) => (await node.get(`/metrics/v1/rules/${name}`)).text,
    expected: alerts("Base", "Theirs", "Mine"),
  },
  receiver: {
    create: (name) => node.api("PUT", `/metrics/v1/receivers/${name}`, { kind: "webhook", url: `http://${node.host}:9/`, selector: '{a="b"}' }),
    route: () => "/alerts?tab=receivers",
    edit: (dialog, t) => dialog.getByLabel(t("Label matchers")).fill('{a="c"}'),
    change: (name) => node.api("PUT", `/metrics/v1/receivers/${name}?partial=true`, { skip_resolved: true }),
    async result(name) {
      const { selector, skip_resolved } = (await node.get("/metrics/v1/receivers")).receivers.find((one) => one.name === name);
      return [selector, skip_resolved];
    },
    expected: ['{a="c"}', true],
  },
  topic: {
    create: (name) => node.api("PUT", `/mq/v1/topics/${name}`, {}),
    route: (name) => `/topics?q=${name}`,
    edit: (dialog, t) => dialog.getByLabel(t("Queues")).fill("16"),
    change: (name) => node.api("PUT", `/mq/v1/topics/${name}`, { perm: 4 }),
    result: (name) => node.get(`/mq/v1/topics/${name}`).then(({ config }) => [config.write_queues, config.perm]),
    expected: [16, 4],
  },
  group: {
    create: (name) => node.api("PUT", `/mq/v1/groups/${name}`, {}),
    route: (name) => `/groups/${name}`,
    isOnPage: true,
    edit: (dialog) => dialog.getByRole("spinbutton").fill("3"),
    change: (name) => node.api("PUT", `/mq/v1/groups/${name}`, { enabled: false }),
    result: (name) => node.get(`/mq/v1/groups/${name}`).then(({ config }) => [config.retries_max, config.is_enabled]),
    expected: [3, false],
  },
  instance: {
    create: register,
    route: (name) => `/services/${name}`,
    isOnPage: true,
    edit: (dialog, t) => dialog.getByLabel(t("Metadata")).fill("owner=billing"),
    change: (name) => node.api("PUT", `/registry/v1/endpoints?${serviceQuery(name)}&ip=${node.host}&port=${port}`, { metadata: { lane: "blue" } }),
    result: async (name) => (await node.get(`/registry/v1/endpoints?${serviceQuery(name)}`)).endpoints[0].edited_metadata,
    expected: { lane: "blue", owner: "billing" },
  },
  "protection threshold": {
    create: register,
    route: (name) => `/services/${name}`,
    isOnPage: true,
    button: "Protection threshold",
    edit: (dialog) => dialog.getByRole("spinbutton").fill("0.5"),
    change: (name) => node.call(8848, "PUT", `/nacos/v1/ns/service?serviceName=${name}&protectThreshold=0&metadata=team%3Dpay`),
    result: (name) => node.call(8848, "GET", `/nacos/v1/ns/service?serviceName=${name}`).then((one) => [one.protectThreshold, one.metadata]),
    expected: [0.5, { team: "pay" }],
  },
  "health check": {
    create: register,
    route: (name) => `/services/${name}`,
    isOnPage: true,
    button: "Health check",
    async edit(dialog, t) {
      await dialog.getByLabel(t("Type")).selectOption("HTTP");
      await dialog.getByLabel(t("Check path")).fill("/health");
    },
    change: (name) => node.api("PUT", `/registry/v1/health-check?${serviceQuery(name)}`, { cluster: "DEFAULT", port: 9 }),
    result: (name) => node.get(`/registry/v1/protection?${serviceQuery(name)}`).then(({ clusters }) => [clusters.DEFAULT.checker.path, clusters.DEFAULT.port]),
    expected: ["/health", 9],
  },
  job: {
    create: (name) => node.api("PUT", `/job/v1/jobs/${name}`, { app: "shop", handler: "a" }),
    route: (name) => `/jobs?q=${name}`,
    edit: (dialog, t) => dialog.getByLabel(t("Handler")).fill("b"),
    change: (name) => node.api("PUT", `/job/v1/jobs/${name}`, { app: "shop", handler: "a", params: MARKUP }),
    result: (name) => node.get(`/job/v1/jobs/${name}`).then(({ handler, params }) => [handler, params]),
    expected: ["b", MARKUP],
  },
  workflow: {
    create: (name) => node.api("PUT", `/job/v1/jobs/${name}`, { steps: [{ name: "first", approval: true }] }),
    route: (name) => `/jobs/${name}`,
    isOnPage: true,
    async edit(dialog, t) {
      const editor = dialog.getByRole("textbox", { name: t("Definition") });
      await editor.getByText("first").waitFor();
      const text = (await editor.locator(".cm-line").allTextContents()).join("\n");
      await fillEditor(dialog, t("Definition"), text.replace("first", "mine"));
    },
    change: (name) => node.api("PUT", `/job/v1/jobs/${name}`, { params: "theirs", steps: [{ name: "first", approval: true }] }),
    result: (name) => node.get(`/job/v1/jobs/${name}`).then(({ steps, params }) => [steps[0].name, params]),
    expected: ["mine", "theirs"],
  },
  "saga definition": {
    create: (name) => node.api("POST", "/saga/v1/machines", machine(name, "1", "old")),
    route: (name) => `/sagas/machines/${name}`,
    isOnPage: true,
    edit: (dialog, t, name) => fillEditor(dialog, t("Definition"), machine(name, "2", "old")),
    change: (name) => node.api("POST", "/saga/v1/machines", machine(name, "1", "theirs")),
    result: (name) => node.get(`/saga/v1/machines/${name}`).then(({ version, text }) => [version, JSON.parse(text).Comment]),
    expected: ["2", "theirs"],
  },
  namespace: {
    create: (name) => node.api("PUT", `/config/v1/namespaces/${name}`, { name: "old" }),
    route: () => "/namespaces",
    edit: (dialog, t) => dialog.getByLabel(t("Name")).fill("mine"),
    change: (name) => node.api("PUT", `/config/v1/namespaces/${name}`, { name: "old", description: "theirs" }),
    async result(name) {
      const stored = (await node.get("/config/v1/namespaces")).namespaces.find(({ id }) => id === name);
      return [stored.name, stored.description];
    },
    expected: ["mine", "theirs"],
  },
  user: {
    create: (name) => node.api("PUT", `/config/v1/users/${name}`, { password: PASSWORD, role: "operator" }),
    route: (name) => `/users?q=${name}`,
    edit: (dialog) => dialog.locator("[type=password]").fill("another-horse"),
    change: (name) => node.api("PUT", `/config/v1/users/${name}`, { role: "viewer" }),
    result: async (name) => (await node.get(`/config/v1/users?contains=${name}`)).users[0].role,
    expected: "viewer",
  },
};

for (const [kind, form] of Object.entries(FORMS)) {
  test(`the ${kind} form merges a concurrent change`, async (page, t, language) => {
    const name = `${kind.replace(" ", "-")}-${language}`;
    await form.create(name);
    await open(page, form.route(name));
    const dialog = await openDialog(form.isOnPage ? page : row(page, name), t(form.button ?? "Edit"));
    await form.edit(dialog, t, name);

    await form.change(name);
    const theirs = await form.result(name);
    await save(dialog);
    await shows(dialog, t("This object was changed after…"));
    assert.deepEqual(await form.result(name), theirs);

    await dialog.getByRole("button", { name: t("Merge and continue") }).click();
    const write = page.waitForRequest((request) => request.method() !== "GET" && !request.url().endsWith("/check"));
    await submit(dialog);
    assert.deepEqual(await form.result(name), form.expected);
    assert.match((await write).url(), /expected_version=[1-9]/);
  });
}

test("a change between the form's last check and its request is a conflict too", async (page, t, language) => {
  const target = `/mq/v1/topics/race-${language}`;
  await node.api("PUT", target, { queues: 2 });
  await open(page, `/topics/race-${language}`);
  const dialog = await openDialog(page, t("Edit"));
  await dialog.getByLabel(t("Queues")).fill("3");
  await page.route(/expected_version/, (route) => node.api("PUT", target, { queues: 4 }).then(() => route.continue()), { times: 1 });
  await save(dialog);
  await shows(dialog, t("You have changed the same part.…"));
  await assertAccessible(page);

  await dialog.getByRole("button", { name: t("Discard my input") }).click();
  assert.equal(await dialog.getByLabel(t("Queues")).inputValue(), "4");
});

test("an object that was created or deleted meanwhile is a conflict", async (page, t, language) => {
  const target = `/mq/v1/topics/new-${language}`;
  await open(page, `/topics?q=new-${language}`);
  let dialog = await openDialog(page, t("Create topic"));
  await dialog.getByLabel(t("Name")).fill(`new-${language}`);
  await node.api("PUT", target, { queues: 2 });
  await save(dialog);
  await shows(dialog, t("An object with this name already exists.…"));
  assert.equal((await node.get(target)).config.write_queues, 2);
  await dialog.getByLabel(t("Name")).fill("another");
  await dialog.getByRole("alert").waitFor({ state: "detached" });
  await dialog.getByLabel(t("Name")).fill(`new-${language}`);
  await dialog.getByRole("button", { name: t("Continue and replace it") }).click();
  await submit(dialog);
  assert.equal((await node.get(target)).config.write_queues, 8);

  await page.getByRole("heading", { name: `new-${language}` }).waitFor();
  dialog = await openDialog(page, t("Edit"));
  await dialog.getByLabel(t("Queues")).fill("5");
  await node.api("DELETE", target);
  await save(dialog);
  await dialog.getByRole("button", { name: t("Continue and create it again") }).click();
  await submit(dialog);
  assert.equal((await node.get(target)).config.write_queues, 5);
});

test("a new access key does not silently replace an existing one", async (page, t, language) => {
  await open(page, "/users?tab=keys");
  const dialog = await openDialog(page, t("Create access key"));
  await dialog.getByLabel(t("Access key")).fill(`key-${language}`);
  await dialog.getByLabel(t("Permissions")).fill("send:orders");
  await node.api("PUT", `/config/v1/message-keys/key-${language}`, { may: ["admin"] });
  await save(dialog);
  await shows(dialog, t("This key exists.…"));
  assert.deepEqual((await node.get(`/access-keys?contains=key-${language}`)).rows[0].permissions, ["admin"]);
});

test("a configuration merges concurrent changes of its content and its tags", async (page, t, language) => {
  const name = `merged-${language}.yaml`;
  await node.api("PUT", item(name), { content: "a: 1\nb: 1\n", type: "yaml" });
  await open(page, `/configs/public/DEFAULT_GROUP/${name}/edit`);
  await fillEditor(page, t("Content"), "a: 2\nb: 1\n");
  const dialog = await openDialog(page, t("Review and publish"));
  await node.api("PUT", item(name), { content: "a: 1\nb: 3\n", type: "yaml", tags: "theirs" });
  await save(dialog);
  await dialog.getByRole("button", { name: t("Merge and continue") }).click();
  await submit(dialog);
  const { content, about } = (await node.get(item(name))).live;
  assert.deepEqual([content, about.tags], ["a: 2\nb: 3\n", "theirs"]);
});

testOnce("a deleted configuration is created again from the whole input", async (page) => {
  await node.api("PUT", item("gone.yaml"), { content: "a: 1\nb: 1\n", type: "yaml", tags: "kept" });
  await open(page, "/configs/public/DEFAULT_GROUP/gone.yaml/edit");
  await page.getByLabel("Description").fill("mine");
  await node.api("DELETE", item("gone.yaml"));
  await page.getByRole("button", { name: "Continue and create it again" }).click();
  await submit(await openDialog(page, "Review and publish"));
  const { content, about } = (await node.get(item("gone.yaml"))).live;
  assert.deepEqual([content, about.tags, about.description], ["a: 1\nb: 1\n", "kept", "mine"]);
});

testOnce("another name withdraws the consent to replace a configuration", async (page) => {
  await node.api("PUT", item("taken"), { content: "theirs" });
  await open(page, "/configs/new");
  await page.getByLabel("Data ID").fill("taken");
  await fillEditor(page, "Content", "mine");
  const dialog = await openDialog(page, "Review and publish");
  await save(dialog);
  await dialog.getByRole("button", { name: "Continue and replace it" }).click();
  await dialog.getByRole("button", { name: "Cancel" }).click();

  await page.getByLabel("Data ID").fill("free");
  await submit(await openDialog(page, "Review and publish"));
  assert.deepEqual([(await node.get(item("taken"))).live.content, (await node.get(item("free"))).live.content], ["theirs", "mine"]);
});

testOnce("a gray release keeps a concurrent change of its audience, unless the user has changed it too", async (page) => {
  const target = item("gray.yaml");
  await node.api("PUT", target, { content: "a: 1\n" });
  for (const [typed, continuation, expected] of [[undefined, "Merge and continue", 80], ["30", "Continue with my input", 30]]) {
    await node.api("PUT", target, { content: "a: 2\n", audience: { percent: 10 } });
    await open(page, "/configs/public/DEFAULT_GROUP/gray.yaml/edit?gray=true");
    await fillEditor(page, "Content", "a: 3\n");
    const dialog = await openDialog(page, "Review and publish");
    const percent = dialog.getByRole("spinbutton");
    if (typed) await percent.fill(typed);

    await node.api("POST", `${target}/rollout`, { gray: "rollout", audience: { percent: 80 } });
    await save(dialog);
    await shows(dialog, "Audience: 80% of the clients");
    await dialog.getByRole("button", { name: continuation }).click();
    assert.equal(await percent.inputValue(), String(expected));
    await submit(dialog);
    const { audience, release } = (await node.get(target)).grays.rollout;
    assert.deepEqual([audience, release.content], [{ percent: expected }, "a: 3\n"]);
    await open(page, "/none");
  }
});

test("Escape asks before it discards input, and Tab indents in an editor", async (page, t) => {
  await open(page, "/alerts?tab=rules");
  const dialog = await openDialog(page, t("Add rule file"));
  const editor = dialog.getByRole("textbox", { name: t("Rules in Prometheus' format") });
  await editor.press("Tab");
  assert.equal(await editor.locator(".cm-line").first().textContent(), "  groups:");
  await page.keyboard.press("Escape");
  await page.keyboard.press("Tab");
  assert.equal(await editor.evaluate((element) => element.matches(":focus")), false);

  for (let presses = 0; presses < 3; presses++) await page.keyboard.press("Escape");
  await shows(dialog, t("Your input has not been saved."));
  await dialog.getByRole("button", { name: t("Discard my input") }).click();
  await dialog.waitFor({ state: "detached" });
});

testOnce("the browser's Back button asks before it discards input", async (page) => {
  await open(page, "/jobs");
  await open(page, "/topics");
  const dialog = await openDialog(page, "Create topic");
  await dialog.getByLabel("Name").fill("unsaved");
  await page.evaluate(() => history.back());
  await dialog.getByRole("button", { name: "Keep editing" }).click();
  assert.deepEqual([await dialog.getByLabel("Name").inputValue(), new URL(page.url()).hash], ["unsaved", "#/topics"]);

  await page.evaluate(() => history.back());
  await dialog.getByRole("button", { name: "Discard my input" }).click();
  await page.getByRole("heading", { name: "Jobs", exact: true }).waitFor();
});

test("an expired login keeps the input, and offers to log in again", async (page, t, language) => {
  async function logIn(tab) {
    await tab.fill("[name=name]", "olga");
    await tab.fill("[name=password]", PASSWORD);
    await tab.keyboard.press("Enter");
    await tab.getByRole("button", { name: /olga/ }).waitFor();
  }
  await node.api("PUT", `/mq/v1/topics/expired-${language}`, {});
  await page.goto(`${node.loginUrl}/login`);
  await logIn(page);
  await open(page, `/topics?q=expired-${language}`);
  const dialog = await openDialog(row(page, `expired-${language}`), t("Edit"));
  await dialog.getByLabel(t("Queues")).fill("6");

  await page.context().clearCookies();
  await save(dialog);
  const opened = page.context().waitForEvent("page");
  await dialog.getByRole("link", { name: t("Log in again in a new tab") }).click();
  assert.doesNotMatch(await dialog.innerText(), /POST/);
  await logIn(await opened);
  await page.bringToFront();
  await submit(dialog);
  await until("the change", async () => (await node.get(`/mq/v1/topics/expired-${language}`)).config.write_queues === 6);
});
