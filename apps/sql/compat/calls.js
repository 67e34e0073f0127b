// Exercises the whole @libsql/client API until stdin closes. Each client uses its own rows and
// checks that it reads what it wrote.
const { createClient } = require("@libsql/client");
const { isDeepStrictEqual } = require("node:util");
const { NOT_COMMITTED, isUnknown, pause } = require("./errors.js");

const CLIENTS = 8;
const url = process.argv[2];
let [calls, failed, shouldStop] = [0, 0, false];
process.stdin.on("end", () => { shouldStop = true; }).resume();

// The different ways to write a value.
const WRITE_METHODS = [
  (db, set) => db.execute(set),
  (db, set) => db.execute({ sql: set.sql.replace("?", ":value").replace("?", ":key").replace("?", ":owner"), args: { value: set.args[0], key: set.args[1], owner: set.args[2] } }),
  (db, set) => db.batch(["SELECT 1", set], "write"),
  (db, set) => db.batch([set, set]),
  async (db, set) => {
    for (const mode of ["write", "deferred"]) {
      const transaction = await db.transaction(mode);
      try {
        await transaction.execute("SELECT count(*) FROM rows");
        await transaction.batch([set]);
        await transaction.commit();
      } finally {
        transaction.close();
      }
    }
  },
];

async function untilDone(call) {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (shouldStop || (!NOT_COMMITTED.includes(error.code) && !isUnknown(error))) throw error;
      await pause();
    }
  }
}

async function work(owner) {
  const db = createClient({ url });
  const read = async (mode) => {
    const select = { sql: "SELECT key, value FROM rows WHERE owner = ? ORDER BY key", args: [owner] };
    const [result] = mode ? await db.batch([select], mode) : [await db.execute(select)];
    return result.rows.map((row) => [row.key, row.value]);
  };
  let rows = [0, 1, 2].map((key) => [key, null]);
  await untilDone(() => db.batch([
    { sql: "DELETE FROM rows WHERE owner = ?", args: [owner] },
    ...rows.map(([key]) => ({ sql: "INSERT INTO rows VALUES (?, ?, NULL)", args: [owner, key] })),
  ], "write"));
  for (let count = 0; !shouldStop; count++) {
    const [key, write] = [count % 3, WRITE_METHODS[count % WRITE_METHODS.length]];
    const value = [count, `text ${count}`, count + 0.5, null][count % 4];
    const set = { sql: "UPDATE rows SET value = ? WHERE key = ? AND owner = ?", args: [value, key, owner] };
    const after = rows.map((row) => (row[0] === key ? [key, value] : row));
    let possible = [after];
    try {
      calls++;
      await write(db, set);
    } catch (error) {
      failed++;
      if (NOT_COMMITTED.includes(error.code)) possible = write === WRITE_METHODS[4] ? [rows, after] : [rows];
      else if (isUnknown(error)) possible = [rows, after];
      else throw error;
      // Once a later write has committed, the failed write has either taken effect or never will.
      await untilDone(() => db.execute({ sql: "UPDATE fences SET count = count + 1 WHERE owner = ?", args: [owner] }));
    }
    const found = await untilDone(() => { calls++; return read([undefined, "read", "deferred"][count % 3]); });
    if (!possible.some((rows) => isDeepStrictEqual(rows, found))) {
      throw new Error(`client ${owner} read ${JSON.stringify(found)}, expected one of ${JSON.stringify(possible)}`);
    }
    rows = found;
  }
}

async function main() {
  const db = createClient({ url });
  await untilDone(() => db.executeMultiple(`
    CREATE TABLE IF NOT EXISTS rows (owner INTEGER, key INTEGER, value, PRIMARY KEY (owner, key));
    CREATE TABLE IF NOT EXISTS fences (owner INTEGER PRIMARY KEY, count INTEGER);
  `));
  for (let owner = 0; owner < CLIENTS; owner++) {
    await untilDone(() => db.execute({ sql: "INSERT OR IGNORE INTO fences VALUES (?, 0)", args: [owner] }));
  }
  await Promise.all(Array.from({ length: CLIENTS }, (_, owner) => work(owner)));
  console.log(JSON.stringify({ calls, failed }));
}

main();
