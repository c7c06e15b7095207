// Writes orders until a file named `stop` exists, then reads them back. Prints one "name=value" per line.
import { existsSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { database } from "./database.mjs";

const run = process.env.RUN;
const [everything, reading] = [database(process.env.DATABASE_URL), database(process.env.DATABASE_URL_RO)];
const ours = { where: { name: { startsWith: run } } };

await everything.$executeRaw`CREATE TABLE IF NOT EXISTS prisma_orders (name text PRIMARY KEY)`;
for (let number = 0; !existsSync("stop"); number++) {
  const data = { name: `${run} ${number}` };
  await everything.$transaction(async (transaction) => {
    await transaction.order.create({ data });
    await transaction.order.findUniqueOrThrow({ where: data });
  });
  console.log(`wrote=${data.name}`);
  await pause(50);
}
console.log(`stored=${await everything.order.count(ours)}`);
console.log(`read=${(await reading.order.count(ours)) > 0}`);
await Promise.all([everything.$disconnect(), reading.$disconnect()]);
