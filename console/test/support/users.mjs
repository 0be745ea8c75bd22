// Users with grants, their logins, and the responses that refuse them.
import assert from "node:assert/strict";
import { request } from "playwright-core";
import { settled } from "./browser.mjs";

export const PASSWORD = "correct-horse";

/** Creates a user without a role. Each grant is the flags of one `diwan user grant` command. */
export async function addLimitedUser(node, name, ...grants) {
  await node.api("PUT", `/config/v1/users/${name}`, { password: PASSWORD, role: null });
  for (const flags of grants) await node.shell(`diwan user grant ${name} ${flags} --admin ${node.host}`);
}

/** Logs in at the console's port. A 403 response fails the test, also if the event stream carries it. */
export async function logIn(page, node, name) {
  await page.addInitScript(() => {
    window.EventSource = class extends EventSource {
      constructor(target) {
        super(target);
        this.addEventListener("message", ({ data }) => {
          const { status, path } = JSON.parse(data);
          if (status === 403) console.error(`403 for the watched path ${path}`);
        });
      }
    };
  });
  page.on("response", (response) => {
    if (response.status() === 403) page.errors.push(`403 for ${response.request().method()} ${response.url()}`);
  });

  await page.goto(`${node.loginUrl}/login`);
  await page.fill("[name=name]", name);
  await page.fill("[name=password]", PASSWORD);
  await page.keyboard.press("Enter");
  await page.locator("header").getByRole("button", { name }).waitFor();
  await settled(page);
}

/** Sends one request as a user, without a browser, and returns the parsed response. */
export async function requestAs(node, name, method, path, data) {
  const client = await request.newContext({ baseURL: node.loginUrl, ignoreHTTPSErrors: true });
  try {
    await client.post("/login", { form: { name, password: PASSWORD }, maxRedirects: 0 });
    const response = await client.fetch(path, { method, data });
    assert.ok(response.ok(), `${method} ${path}: ${await response.text()}`);
    return await response.json();
  } finally {
    await client.dispose();
  }
}
