// Measures the console's first contentful paint in Chromium, in milliseconds: node bench/page.mjs ADDRESS [CHROMIUM]
import { createRequire } from "node:module";

const { chromium } = createRequire(new URL("../console/package.json", import.meta.url))("playwright-core");
const [address, executablePath = "/usr/bin/chromium"] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
const times = [];
for (let round = 0; round < 7; round++) {
  const context = await browser.newContext();
  const page = await context.newPage();
  await page.goto(address);
  times.push(
    await page.evaluate(
      () =>
        new Promise((resolve) => {
          const told = (entries) => {
            // The observer may first report the first paint, which has no content.
            for (const paint of entries.getEntriesByName("first-contentful-paint")) resolve(paint.startTime);
          };
          new PerformanceObserver(told).observe({ type: "paint", buffered: true });
        }),
    ),
  );
  await context.close();
}
await browser.close();
console.log(times.sort((one, other) => one - other)[3].toFixed(0));
