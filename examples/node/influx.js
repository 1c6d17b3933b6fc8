// Stores readings from standard input with "influx", the client for InfluxDB 1. See docs/guides/node.md.
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { InfluxDB } = require("influx");

const { TNODE_HOST1, TNODE_HOST2, TNODE_USER, TNODE_PASSWORD } = process.env;
const db = new InfluxDB({
  hosts: [TNODE_HOST1, TNODE_HOST2].map((address) => {
    const [host, port] = address.split(":");
    return { host, port };
  }),
  username: TNODE_USER,
  password: TNODE_PASSWORD,
  database: "sensors",
});

// write returns when the points are durable. The client tries both hosts by
// itself, but gives up if both fail, as they can during a failover.
async function write(points) {
  for (;;) {
    try {
      return await db.writePoints(points, { precision: "ms" });
    } catch (error) {
      if (error.res?.statusCode < 500) throw error; // a retry cannot succeed
      console.error(`retrying: ${error.message}`);
      await sleep(500);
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
