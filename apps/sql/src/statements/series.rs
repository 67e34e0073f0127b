//! The table-valued function `generate_series(start, stop, step)`, which is described at
//! <https://sqlite.org/series.html>.
//!
//! The implementation in `rusqlite` is unsuitable: it overflows at the end of the integer range,
//! returns no rows for `(5, 1, -1)`, and rejects the floats that JavaScript clients bind.
#![allow(unsafe_code)]

use std::borrow::Cow;
use std::ffi::{CStr, c_int};

use rusqlite::types::ValueRef;
use rusqlite::vtab::IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ;
use rusqlite::vtab::{
    Context, Filters, IndexInfo, Module, VTab, VTabConfig, VTabConnection, VTabCursor,
};
use rusqlite::{Connection, Error, Result, ffi};

/// SQLite passes the arguments as equality constraints on the hidden columns.
const SCHEMA: &CStr = c"CREATE TABLE series (value, start HIDDEN, stop HIDDEN, step HIDDEN)";
const DEFAULT_ARGUMENTS: [i64; 3] = [0, u32::MAX as i64, 1];

/// Registers `generate_series`.
///
/// # Errors
/// Returns an error if SQLite cannot register the module.
pub fn register(connection: &Connection) -> Result<()> {
    const MODULE: Module<Series> = Module::eponymous_only_module();
    connection.create_module(c"generate_series", &MODULE, None)
}

#[derive(Default)]
#[repr(C)]
struct Series(ffi::sqlite3_vtab);

// SAFETY: only SQLite uses the pointers in the base struct, on the connection's current thread.
unsafe impl Send for Series {}

// SAFETY: the type is `repr(C)` and starts with SQLite's base struct.
unsafe impl VTab for Series {
    type Aux = ();
    type Cursor<'a> = Cursor;

    fn connect(
        connection: &mut VTabConnection,
        _: Option<&()>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> Result<(Cow<'static, CStr>, Self)> {
        connection.config(VTabConfig::Innocuous)?;
        Ok((SCHEMA.into(), Self::default()))
    }

    /// Records the given arguments as a bit mask, and rejects join orders in which an argument is
    /// not available yet.
    fn best_index(&self, plan: &mut IndexInfo) -> Result<bool> {
        let mut given: c_int = 0;
        for argument in 0..3 {
            let candidates = plan.constraints_and_usages().filter(|(constraint, _)| {
                constraint.column() == argument + 1
                    && constraint.operator() == SQLITE_INDEX_CONSTRAINT_EQ
            });
            match candidates.max_by_key(|(constraint, _)| constraint.is_usable()) {
                Some((constraint, _)) if !constraint.is_usable() => return Ok(false),
                Some((_, mut usage)) => {
                    given |= 1 << argument;
                    usage.set_argv_index(given.count_ones() as c_int);
                    usage.set_omit(true);
                }
                None => {}
            }
        }
        plan.set_idx_num(given);
        // For an `OR`, SQLite also considers plans without the arguments, which must never win.
        if given & 1 != 0 {
            plan.set_estimated_cost(1.0);
            plan.set_estimated_rows(1_000);
        }
        Ok(true)
    }

    fn open(&self) -> Result<Cursor> {
        Ok(Cursor::default())
    }
}

#[derive(Default)]
#[repr(C)]
struct Cursor {
    base: ffi::sqlite3_vtab_cursor,
    arguments: [i64; 3],
    /// The current value, or `None` after the last row.
    value: Option<i64>,
}

impl Cursor {
    fn move_to(&mut self, value: Option<i64>) {
        let [_, stop, step] = self.arguments;
        self.value = value.filter(|&value| {
            if step < 0 {
                value >= stop
            } else {
                value <= stop
            }
        });
    }
}

// SAFETY: the type is `repr(C)` and starts with SQLite's base struct.
unsafe impl VTabCursor for Cursor {
    fn filter(&mut self, given: c_int, _: Option<&CStr>, values: &Filters<'_>) -> Result<()> {
        if given & 1 == 0 {
            return Err(Error::ModuleError(
                "generate_series() requires a start value".into(),
            ));
        }
        self.arguments = DEFAULT_ARGUMENTS;
        self.value = None;
        let positions = (0..3).filter(|argument| given & (1 << argument) != 0);
        for (position, value) in positions.zip(values.iter()) {
            self.arguments[position] = match value {
                ValueRef::Null => return Ok(()),
                ValueRef::Integer(number) => number,
                ValueRef::Real(number) => number as i64,
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => parse_integer(bytes)?,
            };
        }
        if self.arguments[2] == 0 {
            self.arguments[2] = 1;
        }
        self.move_to(Some(self.arguments[0]));
        Ok(())
    }

    fn next(&mut self) -> Result<()> {
        let [.., step] = self.arguments;
        self.move_to(self.value.and_then(|value| value.checked_add(step)));
        Ok(())
    }

    fn eof(&self) -> bool {
        self.value.is_none()
    }

    fn column(&self, context: &mut Context, column: c_int) -> Result<()> {
        match column {
            1..=3 => context.set_result(self.arguments[column as usize - 1]),
            _ => context.set_result(self.value),
        }
    }

    fn rowid(&self) -> Result<i64> {
        Ok(self.value.unwrap_or_default())
    }
}

fn parse_integer(text: &[u8]) -> Result<i64> {
    let number = String::from_utf8_lossy(text).trim().parse();
    number.map_err(|_| Error::ModuleError("generate_series() requires integer arguments".into()))
}
