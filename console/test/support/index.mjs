// The fixture of a test file: one node, one Chromium, and a page for each test.
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, test as nodeTest } from "node:test";
import { assertAccessible, launch, newPage, screenshots, settled } from "./browser.mjs";
import { startNode } from "./node.mjs";

export * from "./browser.mjs";
export * from "./node.mjs";

/** User-supplied text that must never become an element. */
export const MARKUP = '<img src=x onerror="document.title=1">';

const PICTURES = process.env.CONSOLE_PICTURES;
const slug = (text) => text.replace(/\W+/g, "-").replace(/^-|-$/g, "").slice(0, 60) || "overview";

/** Starts a node and a browser for this file. The options are those of `startNode`. */
export async function setup(options) {
  const [node, browser] = await Promise.all([startNode(options), launch()]);
  after(() => Promise.all([browser.close(), node.stop()]));
  let shared;

  /** Opens a route such as `/jobs?q=a`, and waits until it has loaded. */
  async function open(page, route) {
    if (page.url().includes(node.host)) {
      // The route changes in the same task as the URL, so `settled` cannot see the previous page.
      await page.evaluate((hash) => {
        location.hash = hash;
        dispatchEvent(new HashChangeEvent("hashchange"));
      }, `#${route}`);
    } else {
      await page.goto(`${node.url}/#${route}`);
    }
    await settled(page);
  }

  /** Defines a test whose body receives a page. Tests without page options share one page, which is faster. */
  function test(name, ...rest) {
    const [body, pageOptions] = rest.reverse();
    return nodeTest(name, async () => {
      const page = pageOptions ? await newPage(browser, pageOptions) : (shared ??= await newPage(browser));
      try {
        await body(page);
        assert.equal(await page.locator("img").count(), 0, "user-supplied markup became an element");
        assert.deepEqual(page.errors, []);
        // Leaving the page closes its dialogs and subscriptions.
        if (page === shared && page.url().startsWith(node.url)) await open(page, "/none");
        else await discard(page);
      } catch (error) {
        if (PICTURES) await page.screenshot({ path: join(PICTURES, `failed-${slug(name)}.png`) });
        if (page.errors.length) console.error(page.errors.join("\n"));
        await discard(page);
        throw error;
      }
    });
  }

  function discard(page) {
    if (page === shared) shared = undefined;
    return page.context().close();
  }

  /** Checks each route with axe-core, in turn wide in light mode and narrow in dark mode. */
  async function checkPages(page, routes) {
    for (const route of routes) {
      await open(page, route);
      if (PICTURES) await screenshots(page, PICTURES, slug(route));
      await assertAccessible(page);
      await page.setViewportSize({ width: 400, height: 800 });
      await page.emulateMedia({ colorScheme: "dark" });
      // Charts adapt to the new size and colours in the next frames.
      await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
      if (PICTURES) await page.screenshot({ path: join(PICTURES, `${slug(route)}-narrow.png`), fullPage: true });
      await assertAccessible(page);
      assert.equal(await page.locator("img").count(), 0, `user-supplied markup became an element at ${route}`);
      await page.setViewportSize({ width: 1280, height: 800 });
      await page.emulateMedia({ colorScheme: "light" });
    }
  }

  return { node, browser, test, open, checkPages };
}
