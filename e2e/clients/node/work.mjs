// Writes orders until a file named `stop` exists, then reads them back. Prints one "name=value" per line.
import { existsSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { committed, everything, reading } from "./database.mjs";

const TABLE = "CREATE TABLE IF NOT EXISTS node_orders (name text PRIMARY KEY)";
const WRITE = "INSERT INTO node_orders (name) VALUES ($1) ON CONFLICT DO NOTHING";
const STORED = "SELECT count(*)::int AS stored FROM node_orders WHERE starts_with(name, $1)";
const run = process.env.RUN;

await everything.query(TABLE);
for (let number = 0; !existsSync("stop"); number++) {
  await committed((client) => client.query(WRITE, [`${run} ${number}`]));
  console.log(`wrote=${run} ${number}`);
  await pause(50);
}
console.log(`stored=${(await everything.query(STORED, [run])).rows[0].stored}`);
console.log(`read=${(await reading.query(STORED, [run])).rows[0].stored > 0}`);
await Promise.all([everything.end(), reading.end()]);
