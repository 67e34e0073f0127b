// Repeats Drizzle's getting-started steps (a migration and CRUD queries) until stdin closes and
// they have succeeded at least once.
const assert = require("node:assert");
const fs = require("node:fs");
const { drizzle } = require("drizzle-orm/libsql");
const { migrate } = require("drizzle-orm/libsql/migrator");
const { int, sqliteTable, text } = require("drizzle-orm/sqlite-core");
const { eq } = require("drizzle-orm");
const { isDocumented, pause } = require("./errors.js");

const [url, directory] = process.argv.slice(2);
let shouldStop = false;
process.stdin.on("end", () => { shouldStop = true; }).resume();

const usersTable = sqliteTable("users_table", {
  id: int().primaryKey({ autoIncrement: true }),
  name: text().notNull(),
  age: int().notNull(),
  email: text().notNull().unique(),
  isNew: int({ mode: "boolean" }),
  since: int({ mode: "timestamp_ms" }),
});

function writeMigration() {
  const statements = [
    "DROP TABLE IF EXISTS `users_table`;",
    "CREATE TABLE `users_table` (`id` integer PRIMARY KEY AUTOINCREMENT NOT NULL, `name` text NOT NULL, `age` integer NOT NULL, `email` text NOT NULL, `isNew` integer, `since` integer);",
    "CREATE UNIQUE INDEX `users_table_email_unique` ON `users_table` (`email`);",
  ];
  const entry = { idx: 0, version: "6", when: Date.now(), tag: "0000_users", breakpoints: true };
  fs.mkdirSync(`${directory}/meta`, { recursive: true });
  fs.writeFileSync(`${directory}/0000_users.sql`, statements.join("\n--> statement-breakpoint\n"));
  fs.writeFileSync(`${directory}/meta/_journal.json`, JSON.stringify({ version: "7", dialect: "sqlite", entries: [entry] }));
}

async function firstSteps(db) {
  writeMigration();
  await migrate(db, { migrationsFolder: directory });
  const user = { name: "John", age: 30, email: "john@example.com", isNew: true, since: new Date(5) };
  await db.insert(usersTable).values(user);
  assert.deepStrictEqual(await db.select().from(usersTable), [{ id: 1, ...user }]);
  await db.update(usersTable).set({ age: 31 }).where(eq(usersTable.email, user.email));
  const ages = await db.transaction(async (outer) => {
    await outer.insert(usersTable).values({ ...user, email: "one" });
    await outer.transaction((nested) => nested.insert(usersTable).values({ ...user, email: "two" }));
    return outer.select({ age: usersTable.age }).from(usersTable).orderBy(usersTable.id);
  });
  assert.deepStrictEqual(ages, [{ age: 31 }, { age: 30 }, { age: 30 }]);
  await db.delete(usersTable).where(eq(usersTable.email, user.email));
  assert.strictEqual((await db.select().from(usersTable)).length, 2);
}

async function main() {
  const db = drizzle(url);
  let rounds = 0;
  do {
    try {
      await firstSteps(db);
      rounds++;
    } catch (error) {
      if (error instanceof assert.AssertionError || !isDocumented(error)) throw error;
      await pause();
    }
  } while (!shouldStop || rounds === 0);
  console.log(JSON.stringify({ rounds }));
}

main();
