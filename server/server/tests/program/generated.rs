//! The code for gRPC and for the replicated log is generated and committed: whoever builds the server does not build the
//! generator.
//!
//! After a change in a `.proto` file, this writes it anew:
//! `UPDATE_PROTO=1 cargo test -p littleraft-server --test program generated`

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::{env, fs};

use prost_reflect::ReflectMessage;

use crate::common::Folder;

const API: &str = "../api/proto";
const API_PROTOS: [&str; 5] = [
    "rpc.proto",
    "lock.proto",
    "election.proto",
    "group.proto",
    "health.proto",
];

#[test]
fn the_committed_code_is_what_the_proto_files_give() {
    for (committed, generate) in [
        ("../api/src/generated", generate_api as fn(&Path)),
        ("src/command", generate_commands),
    ] {
        let committed = Path::new(committed);
        if env::var_os("UPDATE_PROTO").is_some() {
            fs::remove_dir_all(committed).expect("it is there");
            fs::create_dir(committed).expect("it can be made");
            generate(committed);
        }
        let fresh = Folder::new();
        generate(&fresh.0);
        assert!(
            files(committed) == files(&fresh.0),
            "{} is not what the .proto files give. This writes it anew: UPDATE_PROTO=1 cargo test -p littleraft-server \
             --test program generated",
            committed.display()
        );
    }
}

fn generate_api(into: &Path) {
    let files = protox::compile(API_PROTOS, [API]);
    let files = files.unwrap_or_else(|error| panic!("{error}"));
    // The gateway reads this. It has a line for each field, and no comments.
    let mut described = files.clone();
    for file in &mut described.file {
        file.source_code_info = None;
    }
    let described = serde_json::to_string(&described.transcode_to_dynamic());
    let described = described.expect("it is text").replace("},{", "},\n{") + "\n";
    fs::write(into.join("descriptors.json"), described).expect("it can be written");
    tonic_prost_build::configure()
        .codec_path("crate::SmallCodec")
        .bytes(".")
        .out_dir(into)
        .compile_fds(files)
        .expect("the code can be generated");
}

/// Generates the commands of the log. They have requests of the API in them.
fn generate_commands(into: &Path) {
    let files = protox::compile(["command.proto"], ["proto", API]);
    let files = files.unwrap_or_else(|error| panic!("{error}"));
    let api = |package| {
        (
            format!(".{package}"),
            format!("::little_raft_api::{package}"),
        )
    };
    let packages = ["etcdserverpb", "authpb", "mvccpb"].map(api);
    let config = tonic_prost_build::configure()
        .build_client(false)
        .build_server(false);
    packages
        .into_iter()
        .fold(config, |config, (proto, rust)| {
            config.extern_path(proto, rust)
        })
        .bytes(".")
        .out_dir(into)
        .compile_fds(files)
        .expect("the code can be generated");
}

fn files(folder: &Path) -> BTreeMap<OsString, String> {
    let files = fs::read_dir(folder).expect("it is there");
    let files = files.map(|file| {
        let file = file.expect("it can be listed");
        let text = fs::read_to_string(file.path()).expect("it is text");
        (file.file_name(), text)
    });
    files.collect()
}
