// Measures the console with many objects: the time until a page is drawn, the node's CPU usage for an open overview, and
// the frame times while a large trace is scrolled.
//
// `bench/run console` runs it as `DIWAN=BINARY node bench/console.mjs OBJECTS VISITS CPU_SECONDS`.
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { launch, newPage, settled } from "../console/test/support/browser.mjs";
import { startNode, until } from "../console/test/support/node.mjs";

const [OBJECTS, ROUNDS, CPU_SECONDS] = process.argv.slice(2).map(Number);
const SPANS = 10_000;
const CLOCK_TICKS_PER_SECOND = 100;

const quantile = (values, rank) => values.toSorted((a, b) => a - b)[Math.floor(rank * (values.length - 1))];

async function createObjects(node) {
  let next = 0;
  async function work() {
    for (let number = next++; number < OBJECTS; number = next++) {
      await node.api("PUT", `/job/v1/jobs/job-${number}`, { app: `app-${number % 50}`, handler: "run", schedule: { cron: "0 0 3 1 1 ?" } });
      await node.api("PUT", `/mq/v1/topics/topic-${number}`, { queues: 4 });
      await node.api("PUT", `/config/v1/items/public/DEFAULT_GROUP/config-${number}.yaml`, { content: `number: ${number}` });
    }
  }
  await Promise.all(Array.from({ length: 64 }, work));
}

async function createTrace(node) {
  const traceId = "7".repeat(32);
  const id = (number) => (number + 1).toString(16).padStart(16, "0");
  const spans = Array.from({ length: SPANS }, (_, number) => ({
    traceId,
    id: id(number),
    parentId: number ? id(Math.floor((number - 1) / 8)) : undefined,
    name: `operation-${number}`,
    timestamp: (Date.now() - 60_000) * 1000 + number,
    duration: SPANS - number,
    localEndpoint: { serviceName: `service-${number % 12}` },
  }));
  await node.call(9411, "POST", "/api/v2/spans", spans);
  await until("the trace", async () => (await node.get(`/observe/v1/traces/${traceId}`)).spans.length === SPANS);
  return traceId;
}

/** Returns the median time from the start of a navigation, with an empty cache, until `selector` matches. */
async function drawMs(browser, url, selector) {
  const times = [];
  for (let round = 0; round < ROUNDS; round++) {
    const page = await newPage(browser);
    await page.goto(url, { waitUntil: "commit" });
    const drawn = await page.waitForFunction((wanted) => document.querySelector(wanted) && performance.now(), selector);
    times.push(await drawn.jsonValue());
    await page.context().close();
  }
  return quantile(times, 0.5);
}

/** Returns the median time from following a link in an open console until `selector` matches. */
async function navigateMs(browser, url, route, selector) {
  const times = [];
  for (let round = 0; round < ROUNDS; round++) {
    const page = await newPage(browser);
    await page.goto(`${url}/#/cluster`);
    await settled(page);
    times.push(
      await page.evaluate(
        async ([target, wanted]) => {
          const [started, previous] = [performance.now(), document.querySelector("h1")];
          location.hash = target;
          while (previous.isConnected || !document.querySelector(wanted)) await new Promise(requestAnimationFrame);
          return performance.now() - started;
        },
        [route, selector],
      ),
    );
    await page.context().close();
  }
  return quantile(times, 0.5);
}

/** Returns the compressed size of the files that a page has loaded, without the responses of the API. */
function transferredBytes(page) {
  return page.evaluate(() =>
    [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")]
      .filter((entry) => entry.initiatorType !== "fetch")
      .reduce((sum, entry) => sum + entry.encodedBodySize, 0),
  );
}

async function cpuPercent(pid) {
  function ticks() {
    const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(")").at(-1).trim().split(" ");
    return Number(fields[11]) + Number(fields[12]);
  }
  const before = ticks();
  await sleep(CPU_SECONDS * 1000);
  return (100 * (ticks() - before)) / CLOCK_TICKS_PER_SECOND / CPU_SECONDS;
}

/** Scrolls the waterfall by five rows per frame, and returns the duration of each frame. */
function scrollFrames(page) {
  return page.getByRole("tree").evaluate(async (tree) => {
    const times = [];
    for (let frame = 0; frame < 200; frame++) {
      tree.scrollTop += 140;
      times.push(await new Promise(requestAnimationFrame));
    }
    return times.slice(1).map((time, index) => time - times[index]);
  });
}

const [node, browser] = await Promise.all([startNode(), launch()]);
try {
  await createObjects(node);
  const trace = `/traces/${await createTrace(node)}`;
  const rows = "tbody tr";
  const pages = { "/": "h1", "/jobs": rows, "/jobs?sort=-next": rows, "/topics": rows, "/configs": rows, [trace]: "[role=treeitem]" };
  for (const [route, selector] of Object.entries(pages)) {
    const first = await drawMs(browser, `${node.url}/#${route}`, selector);
    const later = await navigateMs(browser, node.url, route, selector);
    console.log(`${route}: drawn after ${Math.round(first)} ms on a first visit, and ${Math.round(later)} ms in an open console`);
  }

  const idle = await cpuPercent(node.pid);
  const page = await newPage(browser);
  await page.goto(node.url);
  await settled(page);
  console.log(`size of the first page: ${((await transferredBytes(page)) / 1000).toFixed(1)} kB`);
  console.log(`CPU of the node: ${idle.toFixed(1)}% of a core when idle, ${(await cpuPercent(node.pid)).toFixed(1)}% with an open overview`);

  await page.goto(`${node.url}/#${trace}`);
  const frames = await scrollFrames(page);
  console.log(`frame time while scrolling: p50 ${quantile(frames, 0.5).toFixed(1)} ms, p95 ${quantile(frames, 0.95).toFixed(1)} ms`);
} finally {
  await Promise.all([browser.close(), node.stop()]);
}
