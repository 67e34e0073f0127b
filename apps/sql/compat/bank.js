// Sixteen clients transfer money, each transfer with a unique ID. Prints the IDs of the committed
// transfers.
const { createClient } = require("@libsql/client");
const { isDocumented, pause } = require("./errors.js");

const CLIENTS = 16, ACCOUNTS = 10;
const url = process.argv[2];
const committed = [];
let shouldStop = false;
process.stdin.on("end", () => { shouldStop = true; }).resume();

async function transfer(db, number, from, to, amount) {
  const transaction = await db.transaction("write");
  try {
    const done = await transaction.execute({ sql: "SELECT count(*) AS done FROM transfers WHERE number = ?", args: [number] });
    if (done.rows[0].done === 0) {
      const change = "UPDATE accounts SET balance = balance + ? WHERE id = ?";
      await transaction.batch([{ sql: change, args: [-amount, from] }, { sql: change, args: [amount, to] }]);
      await transaction.execute({ sql: "INSERT INTO transfers VALUES (?)", args: [number] });
    }
    await transaction.commit();
  } finally {
    transaction.close();
  }
}

async function work(client) {
  const db = createClient({ url });
  const random = (below) => Math.floor(Math.random() * below);
  for (let count = 0; !shouldStop; count++) {
    const [number, from] = [client * 1_000_000 + count, random(ACCOUNTS)];
    const transferred = [number, from + 1, (from + 1 + random(ACCOUNTS - 1)) % ACCOUNTS + 1, 1 + random(100)];
    for (;;) {
      try {
        await transfer(db, ...transferred);
        committed.push(number);
        break;
      } catch (error) {
        // The transaction failed or its outcome is unknown. The next attempt first checks whether
        // the transaction was committed.
        if (!isDocumented(error)) throw error;
        await pause();
      }
    }
  }
}

Promise.all(Array.from({ length: CLIENTS }, (_, client) => work(client))).then(() => console.log(JSON.stringify(committed)));
