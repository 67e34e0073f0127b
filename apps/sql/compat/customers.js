// Example: one database per customer, with Drizzle. Usage: customers.js URL OPERATOR_TOKEN
const assert = require("node:assert");
const crypto = require("node:crypto");
const { sql } = require("drizzle-orm");
const { drizzle } = require("drizzle-orm/libsql");
const { int, sqliteTable, text } = require("drizzle-orm/sqlite-core");

const [server, operatorToken] = process.argv.slice(2);
const notes = sqliteTable("notes", { id: int().primaryKey(), text: text().notNull() });

async function manage(method, path, settings) {
  const headers = { Authorization: `Bearer ${operatorToken}` };
  const response = await fetch(`${server}/v1/namespaces/${path}`, { method, headers, body: JSON.stringify(settings) });
  if (!response.ok) throw new Error(await response.text());
}

// The URL must end with a slash.
const connect = (name, authToken) => drizzle({ connection: { url: `${server}/dev/${name}/`, authToken } });

// A new customer gets a fork of the template, with its own token and size limit.
async function signUp(name) {
  const token = crypto.randomUUID();
  await manage("POST", `template/fork/${name}`, { token, max_db_size: "100 MB" });
  return { token, db: connect(name, token) };
}

async function main() {
  await manage("POST", "template/create", {});
  await connect("template", operatorToken).run(sql`CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL)`);
  const [ada, bob] = await Promise.all(["ada", "bob"].map(signUp));

  await ada.db.insert(notes).values({ text: "of Ada" });
  await bob.db.batch([bob.db.insert(notes).values({ text: "of Bob" }), bob.db.insert(notes).values({ text: "also of Bob" })]);
  await bob.db.transaction((transaction) => transaction.update(notes).set({ text: sql`upper(text)` }));
  assert.deepStrictEqual(await ada.db.select().from(notes), [{ id: 1, text: "of Ada" }]);
  assert.deepStrictEqual(await bob.db.select().from(notes), [{ id: 1, text: "OF BOB" }, { id: 2, text: "ALSO OF BOB" }]);

  await assert.rejects(connect("bob", ada.token).select().from(notes), (error) => error.cause.code === "AUTH_REJECTED");
  await manage("DELETE", "bob");
  await assert.rejects(bob.db.select().from(notes));
  console.log("Drizzle: each customer has a separate database");
}

main();
