//! Generates the gRPC code and the log's command types from the `.proto` files. The output is
//! committed, so that building the server does not require the generator.
//!
//! Run `cargo codegen` to update the code, or `cargo codegen --check` to verify it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use prost_reflect::ReflectMessage;

const API: &str = "api/proto";
const API_PROTOS: [&str; 5] =
    ["rpc.proto", "lock.proto", "election.proto", "group.proto", "health.proto"];

fn main() -> ExitCode {
    let is_check = env::args().any(|argument| argument == "--check");
    env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .expect("the server's directory should exist");
    for (committed, generate) in [
        ("api/src/generated", generate_api as fn(&Path)),
        ("src/command/generated", generate_commands),
    ] {
        let committed = Path::new(committed);
        let out_dir = tempfile::tempdir().expect("temp dir should be writable");
        generate(out_dir.path());
        let generated = read_files(out_dir.path());
        if read_files(committed) == generated {
            continue;
        }
        if is_check {
            eprintln!("{} is out of date; run `cargo codegen`", committed.display());
            return ExitCode::FAILURE;
        }
        fs::remove_dir_all(committed).expect("path should exist");
        fs::create_dir(committed).expect("directory should be created");
        for (name, text) in generated {
            fs::write(committed.join(name), text).expect("file should be writable");
        }
    }
    ExitCode::SUCCESS
}

fn generate_api(into: &Path) {
    let files = protox::compile(API_PROTOS, [API]);
    let files = files.unwrap_or_else(|error| panic!("{error}"));
    // The gateway reads these descriptors. Write one field per line, without comments.
    let mut descriptors = files.clone();
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    let descriptors = serde_json::to_string(&descriptors.transcode_to_dynamic());
    let descriptors =
        descriptors.expect("descriptors should serialize").replace("},{", "},\n{") + "\n";
    fs::write(into.join("descriptors.json"), descriptors).expect("file should be writable");
    tonic_prost_build::configure()
        .codec_path("crate::SmallCodec")
        .bytes(".")
        .out_dir(into)
        .compile_fds(files)
        .expect("code generation should succeed");
}

/// Generates the log's command types, which embed the API's request types.
fn generate_commands(into: &Path) {
    let files = protox::compile(["command.proto"], ["proto", API]);
    let files = files.unwrap_or_else(|error| panic!("{error}"));
    let api = |package| (format!(".{package}"), format!("::littleraft_api::{package}"));
    let packages = ["etcdserverpb", "authpb", "mvccpb"].map(api);
    let config = tonic_prost_build::configure().build_client(false).build_server(false);
    packages
        .into_iter()
        .fold(config, |config, (proto, rust)| config.extern_path(proto, rust))
        .bytes(".")
        .out_dir(into)
        .compile_fds(files)
        .expect("code generation should succeed");
}

fn read_files(dir: &Path) -> BTreeMap<OsString, String> {
    let files = fs::read_dir(dir).expect("path should exist");
    let files = files.map(|file| {
        let file = file.expect("directory should be readable");
        let text = fs::read_to_string(file.path()).expect("file should be readable");
        (file.file_name(), text)
    });
    files.collect()
}
