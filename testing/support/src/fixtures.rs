//! The files that each release has written, in `testing/fixtures`.

use std::fmt::Write as _;
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::{env, fs, str};

use miniz_oxide::inflate::decompress_to_vec_zlib;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../fixtures");
const FIXTURE_BYTES_MAX: usize = 100 << 10;
/// The number of bytes on one line of a fixture.
const LINE_BYTES: usize = 56;
/// A file that exceeds the size limit, has no data, and is created again if it is missing.
const BALLAST: &str = "wal.ballast";

/// Returns the text of the fixture `name` of each release. If `UPDATE_FIXTURES` is set, the result
/// of `create` first becomes that of the current version.
pub fn release_texts(name: &str, create: impl FnOnce() -> String) -> Vec<String> {
    let file = format!("{name}.txt");
    if env::var_os("UPDATE_FIXTURES").is_some() {
        let text = create();
        assert!(text.len() <= FIXTURE_BYTES_MAX, "{name} has {} bytes", text.len());
        let dir = Path::new(ROOT).join(env!("CARGO_PKG_VERSION"));
        fs::create_dir_all(&dir).expect("fixtures should be writable");
        fs::write(dir.join(&file), text).expect("fixtures should be writable");
    }
    let paths = entries(ROOT.as_ref()).into_iter().map(|release| release.join(&file));
    let read = |path| fs::read_to_string(path).expect("fixture should be readable");
    let texts: Vec<_> = paths.filter(|path| path.exists()).map(read).collect();
    assert!(!texts.is_empty(), "no release has the fixture {name}");
    texts
}

/// Returns the text of the fixture `name` in the directory `release`.
pub fn release_text(release: &str, name: &str) -> String {
    let path = Path::new(ROOT).join(release).join(format!("{name}.txt"));
    fs::read_to_string(path).expect("fixture should be readable")
}

/// Describes the files in `dir`. Each file has a line with its name, followed by lines with its
/// contents as hexadecimal digits, or with the length of a run of zeros.
pub fn pack_files(dir: &Path) -> String {
    let mut text = String::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(entries(&path).into_iter().rev());
            continue;
        }
        if path.ends_with(BALLAST) {
            continue;
        }
        let name = path.strip_prefix(dir).expect("path should be in the directory");
        text += &format!("file {}\n", name.display());
        text += &pack_bytes(&fs::read(&path).expect("file should be readable"));
    }
    text
}

fn pack_bytes(mut bytes: &[u8]) -> String {
    let mut text = String::new();
    while !bytes.is_empty() {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        if zeros >= LINE_BYTES {
            writeln!(text, "zeros {zeros}").expect("string should grow");
            bytes = &bytes[zeros..];
        } else {
            let (line, rest) = bytes.split_at(bytes.len().min(LINE_BYTES));
            writeln!(text, "{}", to_hex(line)).expect("string should grow");
            bytes = rest;
        }
    }
    text
}

/// Creates the files that [`pack_files`] has described in `dir`. A line may also have the digits
/// of a zlib stream, which `testing/upgrade/write-fixtures` writes.
pub fn unpack_files(text: &str, dir: &Path) {
    for description in text.split("file ").skip(1) {
        let (name, lines) = description.split_once('\n').expect("name should end its line");
        let path = dir.join(name);
        fs::create_dir_all(path.parent().expect("path should have a parent"))
            .and_then(|()| unpack_bytes(lines, fs::File::create(&path)?))
            .expect("directory should be writable");
    }
}

fn unpack_bytes(lines: &str, mut file: fs::File) -> std::io::Result<()> {
    for line in lines.lines() {
        if let Some(count) = line.strip_prefix("zeros ") {
            file.seek(SeekFrom::Current(count.parse().expect("count should be a number")))?;
        } else if let Some(digits) = line.strip_prefix("zlib ") {
            let bytes = decompress_to_vec_zlib(&from_hex(digits));
            file.write_all(&bytes.expect("fixture should be a zlib stream"))?;
        } else {
            file.write_all(&from_hex(line))?;
        }
    }
    let length = file.stream_position()?;
    file.set_len(length)
}

/// Returns two hexadecimal digits for each byte.
pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes the output of [`to_hex`].
pub fn from_hex(digits: &str) -> Vec<u8> {
    let pairs = digits.as_bytes().chunks(2);
    let bytes = pairs.map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok());
    bytes.collect::<Option<_>>().expect("fixture should be hexadecimal")
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("directory should be readable");
    let mut paths: Vec<_> =
        entries.map(|entry| entry.expect("directory should be readable").path()).collect();
    paths.sort();
    paths
}
