// Stores readings from standard input with "influx", the client for InfluxDB 1. See docs/guides/data/clients.md#nodejs.
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { InfluxDB } = require("influx");

// A host that has lost power never answers, so only the timeout ends a request to it.
// Given both hosts, the client would keep returning to that one, so each has its own client.
const { TNODE_HOST1, TNODE_HOST2, TNODE_USER, TNODE_PASSWORD, TNODE_CA } = process.env;
const tls = TNODE_CA ? { protocol: "https", options: { ca: readFileSync(TNODE_CA) } } : {};
const clients = [TNODE_HOST1, TNODE_HOST2].map((address) => {
  const [host, port] = address.split(":");
  const pool = { requestTimeout: 3000, maxRetries: 0 };
  return new InfluxDB({ host, port, pool, ...tls, username: TNODE_USER, password: TNODE_PASSWORD, database: "plant" });
});

// write returns when the points are durable.
async function write(points) {
  for (;;) {
    try {
      return await clients[0].writePoints(points, { precision: "ms" });
    } catch (error) {
      if (error.res?.statusCode < 500) throw error; // a retry cannot succeed
      console.error(`retrying: ${error.message}`);
      clients.reverse();
      await sleep(200);
    }
  }
}

async function main() {
  let count = 0;
  for await (const line of createInterface({ input: process.stdin })) {
    const { time, pump, flow } = JSON.parse(line);
    await write([{ measurement: "pumps", tags: { pump: String(pump) }, fields: { flow }, timestamp: time }]);
    count++;
  }
  console.log(`readings stored: ${count}`);
}

main();
