//! Tests that all kinds of SQLite files can be uploaded and downloaded again.

use std::fs;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rusqlite::Connection;
use tempfile::NamedTempFile;

use crate::files::pages::{LOCK_PAGE, PAGE_BYTES, Page};
use crate::files::view::plain;
use crate::fixtures::{TestDatabase, code, dump, query};
use crate::http::file::receive;
use crate::http::upload::replace;
use crate::statements::client::Caller;
use crate::statements::hrana::Statements;
use crate::statements::replacement::check_room;

/// An open plain SQLite file.
struct Plain {
    connection: Connection,
    file: NamedTempFile,
}

impl Plain {
    fn from_bytes(bytes: &[u8]) -> Self {
        let file = NamedTempFile::new().expect("temp file should be created");
        fs::write(&file, bytes).expect("temp file should be writable");
        let connection = Connection::open(&file).expect("file should open");
        Self { connection, file }
    }

    fn with(statements: &str) -> Self {
        let plain = Self::from_bytes(&[]);
        plain.run(statements);
        plain
    }

    fn run(&self, statements: &str) {
        let statements = format!("PRAGMA synchronous = OFF; {statements}");
        self.connection
            .execute_batch(&statements)
            .expect(&statements);
    }

    fn bytes(self) -> Vec<u8> {
        // Closing checkpoints the WAL into the file.
        drop(self.connection);
        fs::read(self.file).expect("file should be readable")
    }

    /// Returns all rows and the user-defined header fields.
    fn content(&self) -> (Vec<String>, String) {
        let text = |sql| {
            self.connection
                .query_row(sql, [], |row| row.get::<_, String>(0))
        };
        assert_eq!(text("PRAGMA integrity_check").as_deref(), Ok("ok"));
        let fields = "SELECT json_array(user_version, application_id, encoding)
             FROM pragma_user_version, pragma_application_id, pragma_encoding";
        (
            dump(&self.connection),
            text(fields).expect("header fields should be readable"),
        )
    }
}

impl TestDatabase {
    fn upload(&self, file: Vec<u8>) {
        let (status, response) = self.send("PUT", "/file", file);
        assert_eq!(status, 204, "{response:?}");
    }

    fn backup(&self) -> Vec<u8> {
        let (status, response) = self.send("GET", "/file", ());
        assert_eq!(status, 200, "{response:?}");
        response.to_vec()
    }
}

const TABLE: &str = "CREATE TABLE t (x); CREATE INDEX i ON t (x DESC)";

fn insert(rows: u32, bytes: u32) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows})
         INSERT INTO t SELECT 'ä' || i || hex(zeroblob({bytes})) FROM n"
    )
}

#[test]
fn backup_with_auto_vacuum_can_be_restored() {
    let database = TestDatabase::new();
    let fill = insert(200, 250);
    database.upload(Plain::with(&format!("PRAGMA auto_vacuum = full; {TABLE}; {fill}")).bytes());
    let deleted = code(&mut database.session(), "DELETE FROM t WHERE rowid > 50");
    assert_eq!(deleted, None);
    database.upload(database.backup());
    let counted = query(&mut database.session(), "SELECT count(*) FROM t");
    assert_eq!(counted, Ok(vec![50]));
}

#[test]
fn upload_can_change_the_text_encoding() {
    let database = TestDatabase::new();
    for encoding in ["UTF-16le", "UTF-16be", "UTF-8"] {
        let mut old = database.session();
        assert_eq!(code(&mut old, "SELECT count(*) FROM t"), None);
        database.upload(Plain::with(&format!("PRAGMA encoding = '{encoding}'; {TABLE}")).bytes());
        let insert = "INSERT INTO t VALUES ('ä') RETURNING unicode(x)";
        assert_eq!(query(&mut database.session(), insert), Ok(vec![228]));
        assert_eq!(code(&mut old, insert), Some("STREAM_EXPIRED"));
    }
}

#[test]
fn open_connection_sees_the_uploaded_schema() {
    let database = TestDatabase::new();
    // Both files have the same schema cookie, but `t` has a different root page.
    database.upload(Plain::with("CREATE TABLE t (x); CREATE TABLE u (x)").bytes());
    let client = database.client();
    let client = client.connection.lock();
    let mut prepared = client
        .prepare("SELECT count(*) FROM t")
        .expect("statement should be valid");
    let other = "CREATE TABLE u (x); CREATE TABLE t (x); INSERT INTO t VALUES (1)";
    database.upload(Plain::with(other).bytes());
    assert_eq!(prepared.query_row([], |row| row.get(0)), Ok(1));
}

#[test]
fn unusable_file_changes_nothing() {
    let database = TestDatabase::new();
    let before = database.backup();
    let valid = Plain::with(&format!("{TABLE}; {}", insert(50, 250))).bytes();
    let with = |offset: usize, byte| {
        let mut file = valid.clone();
        file[offset] = byte;
        file
    };
    let shadows_pages = "PRAGMA writable_schema = ON; CREATE TABLE sqlite_dbpage (pgno, data);
         INSERT INTO sqlite_dbpage VALUES (1, x'00')";
    let mut files = vec![vec![], vec![1], vec![1; 8192], valid[..9000].to_vec()];
    // Corrupt the write and read versions, the schema format, and a table page.
    files.extend([with(18, 3), with(19, 3), with(47, 5), with(4096, 99)]);
    files.push(Plain::with(shadows_pages).bytes());
    for (number, file) in files.into_iter().enumerate() {
        let (status, response) = database.send("PUT", "/file", file);
        assert_eq!(status, 400, "file {number}: {response:?}");
        assert!(database.backup() == before, "file {number}");
    }
}

#[test]
fn non_unicode_schema_is_rejected() {
    let database = TestDatabase::new();
    for table in ["t (x MARK)", "t (MARK)", "MARK (x)"] {
        let mut file = Plain::with(&format!("CREATE TABLE {table}")).bytes();
        while let Some(index) = file.windows(4).position(|window| window == b"MARK") {
            file[index] = 0xff;
        }
        let (status, response) = database.send("PUT", "/file", file);
        assert_eq!(status, 400, "{table}: {response:?}");
    }
}

#[test]
fn schema_cannot_call_denied_functions() {
    let database = TestDatabase::new();
    let import = |schema| database.send("PUT", "/file", Plain::with(schema).bytes()).0;
    assert_eq!(import("CREATE TABLE t (x CHECK (rtreedepth(x) = 0))"), 400);
    // Clients can create this table too, so a backup may contain it.
    let table = "CREATE VIRTUAL TABLE f USING fts4(x, compress=trim, uncompress=rtreedepth)";
    assert_eq!(code(&mut database.session(), table), None);
    assert_eq!(import(table), 204);
    // The table is empty, so only the authorizer can fail this statement.
    assert!(code(&mut database.session(), "SELECT * FROM f").is_some());
}

#[test]
fn infinite_file_check_stops_when_the_client_disconnects() {
    let database = TestDatabase::new();
    // SQLite compares the index of `f` with all rows of the view.
    let endless = Plain::with(
        "CREATE VIEW v AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
         SELECT i AS rowid, '' AS x FROM n;
         CREATE VIRTUAL TABLE f USING fts4(x, content=v)",
    );
    let rejected = replace(
        &database.service,
        &database.default_database(),
        endless.file,
        Caller::new(),
    );
    assert!(rejected.is_err());
}

/// Returns a valid file with a random header and random rows.
fn random_file(rng: &mut StdRng) -> Vec<u8> {
    let page_bytes: u32 = *[512, 1024, 4096, 4096, 4096, 65_536].choose(rng).unwrap();
    let encoding = ["UTF-8", "UTF-16le", "UTF-16be"].choose(rng).unwrap();
    let vacuum = rng.random_range(0..3);
    let user = rng.random::<i32>();
    let application = rng.random::<i32>();
    let mut empty = Plain::with(&format!(
        "PRAGMA page_size = {page_bytes}; PRAGMA encoding = '{encoding}'; \
         PRAGMA auto_vacuum = {vacuum}; PRAGMA user_version = {user}; \
         PRAGMA application_id = {application}; CREATE TABLE t (x); DROP TABLE t; VACUUM"
    ))
    .bytes();
    // The reserved bytes and the schema format cannot be set with SQL, so patch the file. The empty
    // schema page also records the usable page size.
    empty[20] = *[0, 0, 8, 32].choose(rng).unwrap();
    let usable = (page_bytes - u32::from(empty[20])) as u16;
    empty[105..107].copy_from_slice(&usable.to_be_bytes());
    empty[47] = rng.random_range(1..=4);

    let plain = Plain::from_bytes(&empty);
    let journal = ["DELETE", "WAL"].choose(rng).unwrap();
    plain.run(&format!(
        "PRAGMA journal_mode = {journal}; CREATE TABLE t (x)"
    ));
    for _ in 0..rng.random_range(0..5) {
        plain.run(&random_write(rng));
    }
    let mut file = plain.bytes();
    // Randomize the schema cookie, the cache size, the reserved area and the SQLite version.
    for field in [40..44, 50..52, 72..92, 96..100] {
        rng.fill(&mut file[field]);
    }
    if rng.random_bool(0.3) {
        // Simulate the stale page count that old SQLite versions leave in the header. In such a
        // file, the version-valid-for field differs from the change counter.
        rng.fill(&mut file[28..32]);
        file[95] ^= 1;
    }
    file
}

fn random_write(rng: &mut StdRng) -> String {
    let rows = rng.random_range(1..60);
    let bytes = rng.random_range(0..1_500);
    let part = rng.random_range(1..5);
    match rng.random_range(0..7) {
        0 => format!("DELETE FROM t WHERE rowid % {part} = 0"),
        1 => format!("UPDATE t SET x = substr(x, 1, {bytes}) WHERE rowid % {part} = 0"),
        2 => format!(
            "DROP TABLE IF EXISTS u{part}; CREATE TABLE u{part} AS SELECT rowid AS id, x FROM t"
        ),
        3 => format!("DROP TABLE IF EXISTS u{part}"),
        4 => "DROP INDEX IF EXISTS i; CREATE INDEX i ON t (x)".to_owned(),
        _ => insert(rows, bytes),
    }
}

/// Run more seeds with `SEEDS=1000 cargo test random_files`.
#[test]
fn random_files_are_uploaded_written_and_restored() {
    let seeds =
        std::env::var("SEEDS").map_or(25, |count| count.parse().expect("SEEDS should be a number"));
    // Reuse the database, so that each uploaded file replaces a file with different properties.
    let database = TestDatabase::new();
    for seed in 0..seeds {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut file = random_file(rng);
        let plain = Plain::from_bytes(&file);
        // The second round uploads the backup that was taken in the first round.
        for _ in 0..2 {
            database.upload(file);
            for _ in 0..3 {
                let sql = random_write(rng);
                plain.run(&sql);
                assert_eq!(database.session().execute_all(&sql), Ok(()), "seed {seed}");
            }
            file = database.backup();
            assert!(
                Plain::from_bytes(&file).content() == plain.content(),
                "seed {seed}"
            );
            assert_eq!(code(&mut database.session(), "DELETE FROM t"), None);
        }
    }
}

#[test]
fn backup_includes_the_lock_byte_page() {
    let bytes = |number| plain(Page::new(number, vec![7; PAGE_BYTES]));
    assert_eq!(bytes(LOCK_PAGE - 1), vec![7; PAGE_BYTES]);
    assert_eq!(
        bytes(LOCK_PAGE + 1),
        [[0; PAGE_BYTES], [7; PAGE_BYTES]].concat()
    );
}

#[tokio::test]
async fn upload_stops_before_the_disk_is_full() {
    let file = NamedTempFile::new().expect("temp file should be created");
    let check = |length| check_room(length, Some(100), file.path());
    let rejected = receive(vec![0; 101].into(), &file, check).await;
    assert_eq!(rejected.map_err(|failure| failure.code), Err("SQLITE_FULL"));
    assert_eq!(receive(vec![0; 100].into(), &file, check).await, Ok(()));
    assert!(check_room(u64::MAX / 2, None, file.path()).is_err());
}
