//! The process's log on standard error.

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if the write fails, as it
/// does when the log is a file on a full disk.
#[macro_export]
macro_rules! log {
    ($($argument:tt)*) => {{
        use ::std::io::Write as _;
        // There is nowhere else to report the error.
        let _ = ::std::writeln!(::std::io::stderr(), $($argument)*);
    }};
}
