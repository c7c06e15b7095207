// Holds open sessions that write rows periodically, and prints one line per row. A session stops on an error.
import { setTimeout as pause } from "node:timers/promises";
import pg from "pg";

const { NAME, SESSIONS, EVERY_S, INSERT, DATABASE_URL_POOLED } = process.env;
const every = 1000 * EVERY_S;

async function work(session) {
  const first = performance.now() + (every * session) / SESSIONS;
  // Avoid pg.Pool, which would silently replace a closed session.
  const client = new pg.Client({ connectionString: DATABASE_URL_POOLED, ssl: { rejectUnauthorized: false } });
  client.on("error", () => {}); // The next query fails and reports the error.
  await client.connect();
  for (let number = 0, failure = ""; !failure; number++) {
    await pause((((first - performance.now()) % every) + every) % every);
    const [row, began] = [`${NAME}/${session}/${number}`, performance.now()];
    try {
      await client.query("BEGIN");
      // The driver prepares a named statement once per session.
      await client.query({ name: "write", text: INSERT.replace("%s", () => "$1"), values: [row] });
      await client.query("COMMIT");
    } catch (error) {
      failure = JSON.stringify(`${error.code} ${error.message}`);
    }
    console.log(`row=${row} ${(performance.now() - began) / 1000} ${failure}`);
  }
}

await Promise.all(Array.from({ length: SESSIONS }, (_, session) => work(session)));
