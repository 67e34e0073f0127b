//! The process's log on standard error.

/// Writes a line to standard error. Unlike `eprintln!`, this macro does not panic if the write
/// fails, which happens when standard error is redirected to a file on a full disk.
#[macro_export]
macro_rules! log {
    ($($argument:tt)*) => {{
        use ::std::io::Write as _;
        // There is nowhere else to report the error.
        let _ = ::std::writeln!(::std::io::stderr(), $($argument)*);
    }};
}
