//! Keeps `src/generated` equal to the output of the .proto files. The generated code is checked in, because
//! building the generators would add half a minute to every user's first build.

use std::error::Error;
use std::fs;
use std::path::Path;

use prost::Message as _;
use protox::prost_reflect::prost_types::FileDescriptorSet;

const FILES: [&str; 14] = [
    "kv.proto",
    "auth.proto",
    "rpc.proto",
    "raft_internal.proto",
    "membership.proto",
    "version.proto",
    "lease.proto",
    "lock.proto",
    "election.proto",
    "raft.proto",
    "wal.proto",
    "snap.proto",
    "trace.proto",
    "usage.proto",
];

/// Rewrites outdated files and then fails, so the second run passes.
#[test]
fn the_generated_code_is_current() -> Result<(), Box<dyn Error>> {
    let fresh = tempfile::tempdir()?;
    generate(fresh.path())?;
    let mut rewritten = Vec::new();
    for entry in fs::read_dir(fresh.path())? {
        let entry = entry?;
        let stored = Path::new("src/generated").join(entry.file_name());
        let content = fs::read(entry.path())?;
        if fs::read(&stored).ok().as_ref() != Some(&content) {
            fs::write(&stored, content)?;
            rewritten.push(stored);
        }
    }
    assert!(rewritten.is_empty(), "regenerated {rewritten:?}; commit the changes");
    Ok(())
}

/// Compiles the .proto files with protox, so that no protoc is needed.
fn generate(out_dir: &Path) -> Result<(), Box<dyn Error>> {
    let files = FILES.iter().chain(&["health.proto"]);
    let mut descriptors = protox::compile(files, ["proto"])?;
    for file in &mut descriptors.file {
        file.source_code_info = None; // Drops the comments.
    }
    fs::write(out_dir.join("descriptors.bin"), descriptors.encode_to_vec())?;
    fs::write(out_dir.join("rpcs.rs"), rpc_table(&descriptors))?;

    let mut config = prost_build::Config::new();
    config.bytes(["."]);
    // Responses hold few values of the large enums, so boxing their variants would gain nothing.
    config.type_attribute(".", "#[allow(clippy::large_enum_variant)]");
    tonic_prost_build::configure()
        .build_server(false)
        .out_dir(out_dir)
        .client_mod_attribute(".", r#"#[cfg(feature = "client")]"#)
        .build_transport(false)
        .compile_fds_with_config(descriptors, config)?;
    Ok(())
}

/// Returns the Rust source of the array `rpc::ALL`.
fn rpc_table(descriptors: &FileDescriptorSet) -> String {
    let mut rows = String::new();
    for file in &descriptors.file {
        for declared in &file.service {
            let service = format!("{}.{}", file.package(), declared.name());
            for method in &declared.method {
                let name = method.name();
                let path = format!("/{service}/{name}");
                let kind = match (method.client_streaming(), method.server_streaming()) {
                    (true, _) => "Kind::BidiStream",
                    (false, true) => "Kind::ServerStream",
                    (false, false) => "Kind::Unary",
                };
                rows += &format!(
                    "Rpc {{ service: {service:?}, name: {name:?}, path: {path:?}, kind: {kind} }},\n"
                );
            }
        }
    }
    format!("[\n{rows}]\n")
}
