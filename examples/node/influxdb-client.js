// Stores readings from standard input with the client for InfluxDB 2. See docs/guides/data/clients.md#nodejs.
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { InfluxDB, Point } = require("@influxdata/influxdb-client");

// The client takes one URL, so there is a writer for each host. Background
// flushes and retries are off, so that flush reports every failure.
// A host that has lost power never answers, so only the timeout ends a request to it.
const { TNODE_HOST1, TNODE_HOST2, TNODE_USER, TNODE_PASSWORD, TNODE_CA } = process.env;
const [scheme, transportOptions] = TNODE_CA ? ["https", { ca: readFileSync(TNODE_CA) }] : ["http", {}];
const writers = [TNODE_HOST1, TNODE_HOST2].map((address) => {
  const token = `${TNODE_USER}:${TNODE_PASSWORD}`;
  const db = new InfluxDB({ url: `${scheme}://${address}`, transportOptions, token, timeout: 3000 });
  return db.getWriteApi("", "plant", "ms", { flushInterval: 0, maxRetries: 0 });
});

// write returns when the points are durable. Pass fewer than 1,000 points: at
// that number, its batchSize, the writer flushes by itself and only logs a failure.
async function write(points) {
  for (;;) {
    writers[0].writePoints(points);
    try {
      return await writers[0].flush();
    } catch (error) {
      if (error.statusCode < 500) throw error; // a retry cannot succeed
      console.error(`retrying: ${error.message}`);
      writers.reverse();
      await sleep(200);
    }
  }
}

async function main() {
  let count = 0;
  for await (const line of createInterface({ input: process.stdin })) {
    const { time, pump, flow } = JSON.parse(line);
    await write([new Point("pumps").tag("pump", String(pump)).floatField("flow", flow).timestamp(time)]);
    count++;
  }
  console.log(`readings stored: ${count}`);
  process.exit(); // the client leaves a connection open after a timeout
}

main();
