//! A page that cannot be read ends `etcdutl` with an error that names it.

use std::path::Path;
use std::process::Command;

use disk::{Disk, OpenMode, RealDisk};

/// Holds the file's path in the child process, which runs this test again.
const FILE_VARIABLE: &str = "UNREADABLE_PAGE_FILE";

#[test]
fn a_file_that_is_cut_while_it_is_mapped_gives_an_error() {
    if let Some(path) = std::env::var_os(FILE_VARIABLE) {
        etcdutl::run(vec![b"version".to_vec()]);
        let file = RealDisk.open(Path::new(&path), OpenMode::CreateNew).unwrap();
        file.set_len(1 << 20).unwrap();
        let mapping = file.map(1 << 20).unwrap();
        file.set_len(100).unwrap();
        panic!("read {} beyond the end", mapping.bytes(1 << 16, 1)[0]);
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().canonicalize().unwrap().join("db");
    let output = Command::new(std::env::current_exe().unwrap()).env(FILE_VARIABLE, &path).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    let expected =
        format!("of {}, at offset 65536 (SIGBUS): the file has only 100 bytes; hint: ", path.display());
    assert!(stderr.starts_with("Error: cannot read page ") && stderr.contains(&expected), "{stderr}");
    assert_eq!(output.status.code(), Some(1));
}
