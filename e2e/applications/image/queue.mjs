// Graphile Worker with its default settings. A request adds a job, and is answered once the worker has run it.
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import { run } from "graphile-worker";

const finished = new EventEmitter();
const runner = await run({
  connectionString: process.env.DATABASE_URL,
  taskList: {
    set_up: (_, { query }) => query("CREATE TABLE IF NOT EXISTS done (token text PRIMARY KEY)"),
    store: async ({ token }, { query }) => {
      await query("INSERT INTO done VALUES ($1) ON CONFLICT DO NOTHING", [token]);
      finished.emit(token);
    },
  },
});
await runner.addJob("set_up");

createServer(async (request, response) => {
  const token = request.url.slice(1);
  try {
    await Promise.all([once(finished, token), runner.addJob("store", { token })]);
    response.end("{}");
  } catch (error) {
    response.writeHead(500).end(String(error));
  }
}).listen(3002, "127.0.0.1");
await runner.promise;
