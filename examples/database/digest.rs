//! A digest whose cost does not depend on the number of rows.
//!
//! SQLite's update hook misses some changes, such as the rows that `REPLACE` deletes, so a hash of
//! all rows cannot be maintained with each write. A comparison covers a sample instead: the schema,
//! the size, the last rows of each table, and a range of older rows that moves whenever those
//! change.

use rusqlite::Connection;

use crate::sql::Value;

const SAMPLE_ROWS: u32 = 500;

pub fn of_sample(connection: &Connection) -> rusqlite::Result<u64> {
    let mut checksum = add_rows(connection, "PRAGMA page_count", 0)?;
    let tables = "SELECT name, wr FROM pragma_table_list WHERE schema = 'main' ORDER BY name";
    for table in connection.prepare(tables)?.query_map((), |row| row.try_into())? {
        let (name, is_without_rowid): (String, bool) = table?;
        let table = format!("\"{}\"", name.replace('"', "\"\""));
        let add = |selection: &str, checksum| {
            let query = format!("SELECT * FROM {table} {selection} LIMIT {SAMPLE_ROWS}");
            add_rows(connection, &query, checksum)
        };
        if is_without_rowid {
            checksum = add("", checksum)?;
        } else {
            checksum = add("ORDER BY rowid DESC", checksum)?;
            let start = format!("{checksum} % (SELECT max(rowid) FROM {table})");
            checksum = add(&format!("WHERE rowid > {start}"), checksum)?;
        }
    }
    Ok(checksum.into())
}

fn add_rows(connection: &Connection, query: &str, mut checksum: u32) -> rusqlite::Result<u32> {
    let mut statement = connection.prepare(query)?;
    let columns = statement.column_count();
    let mut rows = statement.query(())?;
    while let Some(row) = rows.next()? {
        for column in 0..columns {
            let value = format!("{:?}", Value::from(row.get_ref(column)?));
            checksum = crc32c::crc32c_append(checksum, value.as_bytes());
        }
    }
    Ok(checksum)
}
