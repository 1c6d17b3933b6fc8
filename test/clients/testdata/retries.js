// Writes one row with the default retries of InfluxData's client for InfluxDB 2. The client logs each failed attempt.
const { InfluxDB, Point } = require("@influxdata/influxdb-client");

const client = new InfluxDB({ url: `http://${process.env.TNODE_HOST1}`, token: "app:something" });
const writer = client.getWriteApi("any", "plant", "ms", { flushInterval: 100 });
writer.writePoint(new Point("pumps").intField("flow", 1));
setInterval(() => {}, 1000); // the test stops this process
