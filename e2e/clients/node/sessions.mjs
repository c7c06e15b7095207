// Keeps sessions open that write a row now and then, and prints one line for each; an error ends its session.
import { setTimeout as pause } from "node:timers/promises";
import pg from "pg";

const { NAME, SESSIONS, EVERY_S, INSERT, DATABASE_URL_POOLED } = process.env;
const every = 1000 * EVERY_S;

async function work(session) {
  const first = performance.now() + (every * session) / SESSIONS;
  // No pg.Pool: it would replace a session that has ended, and say nothing.
  const client = new pg.Client({ connectionString: DATABASE_URL_POOLED });
  client.on("error", () => {}); // its next query fails, which is told
  await client.connect();
  for (let number = 0, said = ""; !said; number++) {
    await pause((((first - performance.now()) % every) + every) % every);
    const [row, began] = [`${NAME}/${session}/${number}`, performance.now()];
    try {
      await client.query("BEGIN");
      // With a name it is prepared once.
      await client.query({ name: "write", text: INSERT.replace("%s", () => "$1"), values: [row] });
      await client.query("COMMIT");
    } catch (error) {
      said = JSON.stringify(`${error.code} ${error.message}`);
    }
    console.log(`row=${row} ${(performance.now() - began) / 1000} ${said}`);
  }
}

await Promise.all(Array.from({ length: SESSIONS }, (_, session) => work(session)));
